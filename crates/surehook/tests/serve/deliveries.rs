//! Delivery from a push to its receiver, including replays and outages.

use std::collections::HashSet;
use std::path::Path;
use std::time::{Duration, Instant};

use surehook_testkit::eventually;
use surehook_testkit::receiver::{MockResponse, Receiver, reserve_port};
use surehook_webhook::{Secret, Secrets, envelope};

use crate::world::{DEADLINE, SECRET, World, payloads, script};

#[tokio::test]
async fn push_is_built_once_and_its_duplicate_gets_409() {
    let world = World::new().await;
    let server = world.serve();
    let url = world.repository(&server, "team/app");
    let inbox = surehook_testkit::postgres::empty_database().await;
    let command = script(
        world.data(),
        "build.sh",
        "#!/bin/sh\ncat > \"$SUREHOOK_BUILD_FOLDER/seen.json\"\necho \"built $SUREHOOK_COMMIT\"\nrm -r \"$SUREHOOK_BUILD_FOLDER\"\n",
    );
    let arguments = ["receive", "--listen", "127.0.0.1:0", "--secret", SECRET, "--exec", command.to_str().unwrap()];
    let receiver = world.start_with(inbox.url(), &arguments);
    let hook = format!("http://{}/", receiver.address);
    world.endpoint("ci", "team/app", &hook, &[]);
    let work = world.checkout(&url).await;
    let commit = work.commit("file", "text").await;
    work.ok(["push", "-q", "origin", "HEAD:main"]).await;
    world.drained().await;

    let builds = async || {
        let output = world.command(inbox.url(), &["receive", "list", "--json"]).output().unwrap();
        serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap()
    };
    let built = eventually(DEADLINE, async || {
        builds().await.as_array().filter(|all| all.len() == 1 && all[0]["state"] == "finished").cloned()
    })
    .await;
    assert_eq!((&built[0]["exit_code"], &built[0]["commit"]), (&0.into(), &commit.as_str().into()));
    let log = world.command(inbox.url(), &["receive", "log", "1"]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&log.stdout).trim(), format!("built {commit}"));

    // Send the same delivery again, with a valid signature.
    let event = world.sql.query_one("SELECT payload FROM outbox_events", &[]).await.unwrap();
    let (body, id) = (event.get::<_, &[u8]>(0), built[0]["webhook_id"].as_str().unwrap());
    assert_eq!(post_signed(&hook, id.parse().unwrap(), body).await, 409);
    let successes = "SELECT count(*) FROM outbox_attempts WHERE outcome = 'success' AND status_code = 202";
    assert_eq!((world.count(successes).await, builds().await.as_array().unwrap().len()), (1, 1));

    // Requeue the delivery as if the response had been lost.
    let delivered = world.json(&["delivery", "list"]);
    let id = delivered[0]["delivery_id"].as_str().unwrap();
    assert_eq!((&delivered[0]["status"], built[0]["webhook_id"].as_str().unwrap()), (&"published".into(), id));
    world
        .sql
        .batch_execute(
            "DELETE FROM outbox_attempts;
             UPDATE outbox_lanes SET done_seq = 0, ready_at = now()",
        )
        .await
        .unwrap();
    world.until("the repeat", "SELECT count(*) FROM outbox_attempts WHERE outcome = 'conflict' AND status_code = 409 AND ends = 'published'").await;
    assert_eq!(builds().await.as_array().unwrap().len(), 1, "one build");
}

/// Signs and posts a body as surehook does, and returns the response status.
async fn post_signed(url: &str, id: uuid::Uuid, body: &[u8]) -> u16 {
    let now_s = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    let secrets = Secrets::from(Secret::parse(SECRET).unwrap());
    let headers = envelope::headers(id, i64::try_from(now_s).unwrap(), body, &secrets);
    let headers = Vec::from_iter(headers.into_iter().map(|(name, value)| format!("{name}: {value}")));
    let (url, body) = (url.to_owned(), body.to_owned());
    tokio::task::spawn_blocking(move || crate::http::request("POST", &url, &headers, &body)).await.unwrap().status
}

#[tokio::test]
async fn five_rejections_make_a_dead_letter_whose_outdated_replay_needs_force() {
    let world = World::new().await;
    let server = world.serve();
    let url = world.repository(&server, "app");
    let receiver = Receiver::start(|_| MockResponse::status(500)).await;
    world.endpoint("ci", "app", &receiver.url("/"), &["--retry-max-delay", "50ms"]);
    let work = world.checkout(&url).await;
    work.commit("file", "1").await;
    work.ok(["push", "-q", "origin", "HEAD:main"]).await;
    world.until("the dead letter", "SELECT count(*) FROM outbox_dlq WHERE state = 'dead'").await;
    let refused = receiver.requests();
    assert_eq!(refused.len(), 5);
    let letter = &world.json(&["dlq", "list"])[0];
    assert_eq!((&letter["reason"], &letter["attempts"]), (&"max_attempts".into(), &5.into()));
    assert_eq!(world.json(&["delivery", "list", "--state", "failed"]).as_array().unwrap().len(), 1);
    assert!(world.run(&["endpoint", "list"]).contains(" 500"));

    // A newer push of the same ref gets through: the older one must not build over it by itself.
    receiver.respond_to_all(MockResponse::status(200));
    work.commit("file", "2").await;
    work.ok(["push", "-q", "origin", "HEAD:main"]).await;
    world.drained().await;
    let id = letter["delivery_id"].as_str().unwrap();
    let output = world.command(world.database.url(), &["dlq", "replay", id]).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "refused: {}", String::from_utf8_lossy(&output.stdout));
    assert_eq!(receiver.requests().len(), 6);
    world.run(&["dlq", "replay", id, "--force"]);
    let last = receiver.wait_for(7).await.remove(6);
    assert_eq!((last.header("x-webhook-id"), &last.body), (refused[0].header("x-webhook-id"), &refused[0].body));
    world.until("the delivered letter", "SELECT count(*) FROM outbox_dlq WHERE state = 'delivered'").await;
    assert_eq!(world.json(&["delivery", "show", id])["status"], "published");
}

#[tokio::test]
#[ignore = "takes two minutes; ./test --long runs it"]
async fn backlog_survives_a_two_minute_outage_and_arrives_in_order() {
    deliver_after_outage(Duration::from_secs(120), &[]).await;
}

/// Pushes 50 times while the receiver is unavailable for at least `least`. The server is killed and restarted after
/// every tenth push.
async fn deliver_after_outage(least: Duration, endpoint: &[&str]) {
    let world = World::new().await;
    let mut server = world.serve();
    let (url, first_address) = (world.repository(&server, "app"), server.address.clone());
    let (_reservation, address) = reserve_port();
    world.endpoint("ci", "app", &format!("http://{address}/"), endpoint);
    let begun = Instant::now();
    let work = world.git.init("work").await;
    let mut ids: Vec<String> = Vec::new();
    for n in 1..=50 {
        work.commit("file", &n.to_string()).await;
        work.ok(["push", "-q", &url.replace(&first_address, &server.address), "HEAD:main"]).await;
        if n % 10 == 0 {
            // Between two tries: a delivery with which three servers were killed would be held to be the reason.
            let waiting = "SELECT count(*) FROM outbox_lanes WHERE owner IS NULL AND ready_at > now() + interval '300 milliseconds'";
            world.until("the next try is some way off", waiting).await;
            server.signal("KILL");
            server.ended().await;
            let new = "SELECT delivery_id::text FROM outbox_deliveries WHERE seq > $1 ORDER BY seq";
            let new = world.sql.query(new, &[&i64::try_from(ids.len()).unwrap()]).await.unwrap();
            ids.extend(new.iter().map(|row| row.get::<_, String>(0)));
            assert_eq!(ids.len(), n, "every push has a delivery:\n{}", world.log());
            server = world.serve();
        }
    }
    assert_eq!(world.pending().await, 50, "no delivery finishes during the outage:\n{}", world.log());
    eventually(least + DEADLINE, async || (begun.elapsed() >= least).then_some(())).await;
    world.until("a failed attempt", "SELECT (count(*) > 0)::integer::bigint FROM outbox_attempts").await;
    let receiver = Receiver::start_at(address, |_| MockResponse::status(200)).await;
    world.drained().await;
    let requests = receiver.requests();
    let sequences: Vec<i64> = payloads(&requests).iter().map(|p| p["sequence"].as_i64().unwrap()).collect();
    assert_eq!(sequences, (1..=50).collect::<Vec<_>>());
    let arrived: Vec<&str> = requests.iter().map(|request| request.header("x-webhook-id").unwrap()).collect();
    assert_eq!(arrived, ids, "with the ids that they had before the kills");
    assert_eq!(world.count("SELECT count(*) FROM outbox_dlq").await, 0);
}

/// The value of a metric.
fn value(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

#[tokio::test]
async fn the_commit_can_be_fetched_when_its_webhook_arrives() {
    let world = World::new().await;
    let server = world.serve();
    let url = world.repository(&server, "app");
    // The receiver fetches before it responds, so the push must be complete on disk.
    let fetched = world.git.init_bare("fetched").await;
    let git = |directory: &Path, arguments: &[&str]| {
        let output = std::process::Command::new("git").arg("-C").arg(directory).args(arguments).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let (directory, from) = (fetched.path().to_owned(), url.clone());
    let receiver = Receiver::start(move |request| {
        let payload: serde_json::Value = serde_json::from_slice(&request.body).unwrap();
        let (name, after) = (payload["ref"].as_str().unwrap(), payload["after"].as_str().unwrap());
        let shown = git(&directory, &["ls-remote", &from, name]) == format!("{after}\t{name}\n");
        git(&directory, &["fetch", "--quiet", &from, name]);
        let is_commit = git(&directory, &["cat-file", "-t", after]) == "commit\n";
        MockResponse::status(if shown && is_commit { 200 } else { 500 })
    })
    .await;
    world.endpoint("ci", "app", &receiver.url("/"), &["--timeout", "120s"]);
    let work = world.checkout(&url).await;
    for n in 0..3 {
        work.commit("file", &n.to_string()).await;
        work.ok(["push", "-q", "origin", "HEAD:main"]).await;
        // The next push must not move the ref before the receiver has checked it.
        receiver.wait_for(n + 1).await;
    }
    world.drained().await;
    assert_eq!(receiver.requests().len(), 3);
    assert_eq!(world.count("SELECT count(*) FROM outbox_attempts WHERE outcome = 'success'").await, 3);
}

#[tokio::test]
async fn metrics_report_pending_deliveries() {
    let world = World::new().await;
    let server = world.serve();
    let url = world.repository(&server, "app");
    let receiver = Receiver::accepting().await;
    world.endpoint("ci", "app", &receiver.url("/"), &[]);
    world.run(&["endpoint", "pause", "ci"]);
    let work = world.checkout(&url).await;
    for n in 0..3 {
        work.commit("file", &n.to_string()).await;
        work.ok(["push", "-q", "origin", "HEAD:main"]).await;
    }
    let (code, text) = server.get("/metrics").await;
    assert_eq!(
        (code, value(&text, "outbox_pending_count"), value(&text, "surehook_outbox_pending")),
        (200, Some(3.0), Some(3.0))
    );
    assert!(value(&text, "surehook_outbox_oldest_pending_age_seconds").is_some_and(|age| age > 0.0));
    let mut seen = HashSet::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let (name, _) = line.rsplit_once(' ').unwrap();
        assert!(seen.insert(name.to_owned()), "{name} stands there twice");
        let base = name.split('{').next().unwrap();
        let family = ["_bucket", "_sum", "_count"]
            .iter()
            .find_map(|suffix| base.strip_suffix(suffix).filter(|f| text.contains(&format!("# TYPE {f} histogram"))));
        let family = family.unwrap_or(base);
        assert!(
            text.contains(&format!("# HELP {family} ")) && text.contains(&format!("# TYPE {family} ")),
            "{family} is not explained"
        );
    }
    assert!(!text.contains(&receiver.address().to_string()) && !text.contains("refs/"), "no URL and no ref is a label");
    world.run(&["endpoint", "resume", "ci"]);
    world.drained().await;
    let (_, text) = server.get("/metrics").await;
    assert_eq!(value(&text, "outbox_pending_count"), Some(0.0));
    let mut last = 0.0;
    for line in text.lines().filter(|line| line.starts_with("surehook_attempt_duration_seconds_bucket")) {
        let count: f64 = line.rsplit_once(' ').unwrap().1.parse().unwrap();
        assert!(count >= last, "{line}");
        last = count;
    }
    assert_eq!(value(&text, "surehook_attempts_total{outcome=\"success\"}"), Some(3.0));
}
