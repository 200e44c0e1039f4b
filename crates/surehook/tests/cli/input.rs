//! Values as people type them, and output that is safe on a terminal.

use serde_json::json;
use uuid::Uuid;

use super::world::{World, text_of, world};

/// An endpoint `ci` with one pending delivery. Returns the id of its event.
async fn with_event(payload: &str) -> (World, String) {
    let world = world().await;
    let repository = world.repository("app").await;
    world.text(&["endpoint", "add", "ci", "--repo", "app", "--url", "https://ci.example.com/"]);
    let event = world.push(repository, "app", payload).await;
    (world, event.to_string())
}

fn utf_16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test]
async fn options_take_durations_ages_and_dates() {
    let (world, _) = with_event("{}").await;
    assert_eq!(world.json(&["endpoint", "set", "ci", "--max-age", "1h30m"])["max_age_s"], 5_400);
    world.dead_letter_head(&text_of(&world.json(&["delivery", "list"])[0]["delivery_id"])).await;
    let count = |option, time| world.json(&["dlq", "list", option, time]).as_array().unwrap().len();
    for (time, since) in [("2020-12-24", 1), ("in 5 min", 0), ("1000000w", 1)] {
        assert_eq!((count("--since", time), count("--until", time)), (since, 1 - since), "{time}");
    }
}

#[tokio::test]
async fn every_id_can_be_a_unique_prefix() {
    let (world, event) = with_event("{}").await;
    let run = |noun, verb, id: &str| world.json(&[noun, verb, &id[..7]]);
    assert_eq!(run("event", "show", &event.to_uppercase())["event_id"], event);
    let delivery = text_of(&world.json(&["delivery", "list", "--event", &event[..11]])[0]["delivery_id"]);
    for verb in ["show", "explain", "retry"] {
        assert!(run("delivery", verb, &delivery).to_string().contains(&delivery), "{verb}");
    }
    assert!(world.fails(&["dlq", "show", &delivery[..4]]).0.starts_with("No dead letter has an id"));
    world.dead_letter_head(&delivery).await;
    let job = text_of(&world.json(&["dlq", "replay", "--all", "--detach"])["job_id"]);
    for verb in ["show", "cancel", "resume"] {
        assert_eq!(run("job", verb, &job)["job_id"], job, "{verb}");
    }
    assert_eq!(run("dlq", "dismiss", &delivery)["dismissed"], 1);
    for (noun, verb) in [("dlq", "show"), ("dlq", "replay"), ("delivery", "skip")] {
        assert!(run(noun, verb, &delivery).to_string().contains(&delivery), "{verb}");
    }
    let sql =
        "INSERT INTO alerts (kind, subject, name, details) VALUES ('dead_letters', 'a', 'a', 'a') RETURNING alert_id";
    let alert = world.client.query_one(sql, &[]).await.unwrap().get::<_, Uuid>(0).to_string();
    assert_eq!(run("alert", "show", &alert)["alert_id"], alert);
}

#[tokio::test]
async fn an_ambiguous_prefix_changes_nothing() {
    let world = world().await;
    let ids = [0xabcd0, 0xabcdf].map(|prefix| Uuid::from_u128(prefix << 108));
    for id in ids {
        world.text(&["token", "create", "--admin", "--note", "new"]);
        world.client.execute("UPDATE tokens SET token_id = $1, note = NULL WHERE note = 'new'", &[&id]).await.unwrap();
    }
    let (problem, advice) = world.fails(&["token", "revoke", "abcd"]);
    assert!(problem.contains("ambiguous") && ids.iter().all(|id| advice.contains(&id.to_string())), "{advice}");
    assert_eq!(world.run(&["token", "revoke", "abc"]).status.code(), Some(2));
    world.text(&["token", "revoke", "abcdf"]);
    let left = world.json(&["token", "list"]);
    assert_eq!((left.as_array().unwrap().len(), &left[0]["token_id"]), (1, &json!(ids[0])));
}

#[tokio::test]
async fn secret_files_accept_boms_utf16_and_surrounding_whitespace() {
    let (world, _) = with_event("{}").await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let set = ["endpoint", "set", "ci", "--secret-file", file.path().to_str().unwrap()];
    let secret = "\"a  b\" #c";
    let texts = [format!("{secret}\r\n"), format!("\u{feff}{secret}"), format!("\n {secret} \t\n\n")];
    for bytes in texts.map(String::into_bytes).into_iter().chain([utf_16(secret)]) {
        std::fs::write(&file, bytes).unwrap();
        world.text(&set);
        assert_eq!(
            world.client.query_one("SELECT secret FROM endpoints", &[]).await.unwrap().get::<_, &str>(0),
            secret
        );
    }
    for (text, reason) in [("one\ntwo\n", "line breaks"), ("\u{feff} \n", "empty"), ("a\0b\0", "UTF-8")] {
        std::fs::write(&file, text).unwrap();
        assert!(world.fails(&set).0.contains(reason), "{text:?}");
    }
}

#[tokio::test]
async fn services_take_host_names_and_files_saved_on_windows() {
    let world = crate::world::World::new().await;
    let (config, secret) = (world.data().join("config.toml"), world.data().join("secret"));
    std::fs::write(&secret, "\u{feff}s3cret \r\n").unwrap();
    let pager =
        surehook_testkit::receiver::Receiver::start(|_| surehook_testkit::receiver::MockResponse::status(200)).await;
    let settings =
        format!("[watchdog]\r\nformat = 'native'\r\nurl = ' {} '\r\nsecret_file = {secret:?}\r\n", pager.url("/"));
    std::fs::write(&config, utf_16(&settings)).unwrap();
    for arguments in [
        &["serve", "--listen", "localhost:0", "--config", config.to_str().unwrap()][..],
        &["worker", "--listen", "0"],
        &["receive", "--listen", "http://localhost:0/", "--exec", "true", "--secret-file", secret.to_str().unwrap()],
    ] {
        assert!(world.start_with(&world.database_url, arguments).address.starts_with("127.0.0.1:"), "{arguments:?}");
    }
}

#[tokio::test]
async fn control_characters_do_not_reach_the_terminal() {
    let controls = ['\u{1b}', '\u{7f}', '\u{9b}', '\u{202e}', '\u{2066}', '\u{200f}'];
    let text = format!("שלום{}x", String::from_iter(controls));
    let (world, event) = with_event(&json!({ "message": text }).to_string()).await;
    world.push(Uuid::new_v4(), &text, "{}").await;
    for arguments in
        [&["event", "show", &event][..], &["event", "list"], &["event", "list", "--json"], &["endpoint", "show", &text]]
    {
        let output = world.run(arguments);
        let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(shown.contains("שלום") && !shown.contains(controls), "{arguments:?}: {shown:?}");
    }
    assert_eq!(world.json(&["event", "show", &event])["payload"]["message"], text);
}

#[tokio::test]
async fn whitespace_around_urls_is_ignored() {
    let world = world().await;
    world.repository("app").await;
    let database = format!(" {}\n", world.database.url());
    world.text(&[
        "endpoint",
        "add",
        "ci",
        "--repo",
        "app",
        "--url",
        " https://a.example.com/x\n",
        "--database-url",
        &database,
    ]);
    assert_eq!(world.json(&["endpoint", "show", "ci"])["url"], "https://a.example.com/x");
    assert_eq!(
        world.json(&["endpoint", "set", "ci", "--url", "\thttps://b.example.com/\u{a0}"])["url"],
        "https://b.example.com/"
    );
}
