//! What a new user types and reads: synonyms, revisions, URLs without a scheme, and the words for states.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::process::Stdio;

use serde_json::json;

use super::world::{program, text_of, world};
use crate::world::World;

const URL: &str = "https://ci.example.com/";

/// The lines of a text, with single spaces.
fn lines(text: &str) -> Vec<String> {
    text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect()
}

#[tokio::test]
async fn a_new_endpoint_shows_only_the_settings_that_were_chosen() {
    let world = world().await;
    world.repository("app").await;
    let settings = |name: &str, options: &[&str]| {
        let output = world.run(&[&["endpoint", "add", name, "--repo", "app", "--url", URL], options].concat());
        // The check of an expected status warns that this repository has no files.
        assert!(
            output.status.success() && output.stderr.is_empty() != options.contains(&"--expect-status"),
            "{output:?}"
        );
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.starts_with(&format!("Added endpoint {name}.")) && text.contains("whsec_"), "{text}");
        lines(text.split("\n\n").nth(1).unwrap())
    };
    assert_eq!(settings("plain", &["--max-attempts", "5"]), ["receives app", &format!("url {URL}")]);
    let chosen = settings("chosen", &["--format", "github", "--max-attempts", "9", "--expect-status", "ci/*"]);
    assert_eq!(chosen[2..], ["format github", "max attempts 9", "expect status ci/*"]);
    assert_eq!(settings("pushes", &["--event-type", "push"])[2..], ["event types push"]);
    assert!(lines(&world.text(&["endpoint", "show", "plain"])).contains(&"max attempts 5".to_owned()));
    world.text(&["endpoint", "remove", "plain"]);
    assert_eq!(world.json(&["endpoint", "list"]).as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_dead_letter_has_one_name_and_filters_accept_it() {
    let world = world().await;
    let app = world.repository("app").await;
    world.text(&["endpoint", "add", "ci", "--repo", "app", "--url", URL]);
    let event = world.push(app, "app", "{}").await.to_string();
    let delivery = text_of(&world.json(&["delivery", "list"])[0]["delivery_id"]);
    world.dead_letter_head(&delivery).await;
    for command in [
        &["delivery", "list"][..],
        &["delivery", "show", &delivery],
        &["delivery", "explain", &delivery],
        &["dlq", "list"],
        &["dlq", "show", &delivery],
        &["event", "show", &event],
    ] {
        let text = world.text(command).to_lowercase();
        assert!(text.contains("dead letter"), "{command:?}: {text}");
        // Prose can say that a receiver failed. No cell may.
        let mut cells = text.lines().flat_map(|line| line.split("  ")).map(str::trim);
        assert!(!cells.any(|cell| ["failed", "dead", "published"].contains(&cell)), "{command:?}: {text}");
    }
    for (noun, field, value) in [("delivery", "status", "failed"), ("dlq", "state", "dead")] {
        for word in [value, "dead letter", "dead-letter", "dead_letter"] {
            assert_eq!(world.json(&[noun, "list", "--state", word])[0][field], value, "{noun} {word}");
        }
        assert_eq!(world.json(&[noun, "list", "--state", "delivered"]), json!([]));
    }
    assert_eq!(world.text(&["event", "list", "--commit", "1234567"]), "No events found.\n");
    assert_eq!(world.text(&["delivery", "list", "--commit", "1234567"]), "No deliveries found.\n");
}

#[tokio::test]
async fn a_url_without_a_scheme_is_rejected_with_the_scheme_to_add() {
    let world = world().await;
    let data = tempfile::tempdir().unwrap();
    // Nothing should connect, and nothing else can listen on this port.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    world.text(&["endpoint", "add", "ci", "--aggregate", "app", "--url", URL]);
    for url in [format!("127.0.0.1:{port}/team/app"), format!("localhost:{port}/team/app"), "host.invalid/app".into()] {
        for line in [
            "endpoint add other --aggregate app --url=URL",
            "endpoint add other --repo * --url=URL?commit={{after}}",
            "endpoint set ci --url=URL",
            "repo follow URL",
            "repo set app --web-url=URL",
            "dashboard --url=URL",
            "serve --public-url=URL",
            "receive --exec true --status-url=URL",
            "dlq list --server=URL",
        ] {
            let mut command = program();
            command.env("SUREHOOK_DATABASE_URL", world.database.url()).env("SUREHOOK_DATA", data.path());
            let output = command.args(line.replace("URL", &url).split(' ')).output().unwrap();
            let error = String::from_utf8(output.stderr).unwrap();
            assert!(!output.status.success() && error.contains("https://"), "{line} with {url}: {error}");
        }
        let output = program().env("SUREHOOK_HEARTBEAT_URL", &url).args(["config", "check"]).output().unwrap();
        assert!(String::from_utf8(output.stderr).unwrap().contains("https://"), "the heartbeat at {url}");
    }
    world.repository("app").await;
    // This is an SSH URL whose first directory is a number.
    world.text(&["repo", "set", "app", "--clone-url=gitbox:2024/app.git"]);
}

#[tokio::test]
async fn explain_takes_any_revision_of_the_current_clone() {
    let git = World::new().await;
    let clone = git.git.init("work").await;
    let pushed = clone.commit("a", "1").await;
    clone.ok(["branch", "cafe"]).await;
    clone.ok(["tag", "-a", "-m", "release", "v1"]).await;
    let unpushed = clone.commit("a", "2").await;
    let world = world().await;
    let app = world.repository("app").await;
    world.text(&["endpoint", "add", "ci", "--repo", "app", "--url", URL]);
    world.push(app, "app", &json!({ "ref": "refs/heads/main", "after": pushed }).to_string()).await;
    let delivery = text_of(&world.json(&["delivery", "list"])[0]["delivery_id"]);
    let explain = |revision: &str| {
        let mut command = program();
        command.env("SUREHOOK_DATABASE_URL", world.database.url()).current_dir(clone.path());
        let output = command.args(["delivery", "explain", revision]).output().unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    for revision in ["HEAD~1", "cafe", "v1", &pushed[..6]] {
        let (code, text) = explain(revision);
        assert!(code == Some(0) && text.contains(&delivery), "{revision}: {text}");
    }
    for (revision, expected) in [("HEAD", &unpushed[..7]), ("topic", "neither a delivery id nor a commit")] {
        let (code, text) = explain(revision);
        assert!(code == Some(1) && text.contains(expected), "{revision}: {text}");
    }
}

#[tokio::test]
async fn serve_names_the_command_that_opens_the_dashboard() {
    let world = World::new().await;
    let mut command = world.command(&world.database_url, &["serve", "--listen", "127.0.0.1:0"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let printed: Vec<String> =
        BufReader::new(child.stdout.take().unwrap()).lines().take(2).map_while(Result::ok).collect();
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(printed[0].starts_with("surehook serves on http://"), "{printed:?}");
    assert!(printed[1].starts_with("To open the dashboard") && printed[1].ends_with(" dashboard"), "{printed:?}");
}

#[tokio::test]
async fn the_demo_listens_on_the_chosen_address() {
    let world = World::new().await;
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let output = world.command(&world.database_url, &["demo", "--once", "--listen", &address]).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(1) && error.contains(&address) && error.contains("--listen"), "{error}");
}
