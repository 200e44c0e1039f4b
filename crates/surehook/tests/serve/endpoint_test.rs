//! `endpoint test` sends a real request, shows both sides and records nothing.

use serde_json::json;
use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::world::{SECRET, World, payloads};

/// Runs a test that must fail, and returns its standard output followed by its standard error.
fn failure(world: &World, arguments: &[&str]) -> String {
    let output = world.command(&world.database_url, &[&["endpoint", "test"], arguments].concat()).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(1), "{text}");
    text
}

#[tokio::test]
async fn prints_the_request_as_sent_and_the_response() {
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    let headers = vec![("X-Jobs".into(), "0".into())];
    receiver.respond_to_all(MockResponse::Status {
        code: 200,
        headers,
        body: b"No job\r\nmatches\x1b[2J\xff".to_vec(),
    });
    for format in ["native", "github", "gitea", "gitlab", "slack"] {
        world.endpoint(format, "*", &receiver.url("/hook?job=1"), &["--format", format]);
        let text = world.run(&["endpoint", "test", format]);
        let request = receiver.requests().pop().unwrap();
        let signature = format!("> x-signature: {}", request.header("x-signature").unwrap());
        let body = request.text().replace("?job=1", "?job=***");
        for part in [&receiver.url("/hook?job=***"), &signature, body.as_str(), "< x-jobs: 0", "No job\nmatches"] {
            assert!(text.contains(part), "{part} is missing from:\n{text}");
        }
        assert!(!text.contains(SECRET) && !text.contains('\x1b'), "{text}");
    }
    assert_eq!(receiver.requests().len(), 5);
    assert_eq!(world.count("SELECT count(*) FROM outbox_events").await, 0);
}

#[tokio::test]
async fn the_exit_status_follows_the_endpoints_rules() {
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    world.endpoint("ci", "*", &receiver.url("/"), &["--accept-status", "301"]);
    for status in [302, 401, 409, 410, 503] {
        receiver.respond_to_all(MockResponse::status(status));
        assert!(failure(&world, &["ci"]).contains(&format!("< HTTP {status}")));
    }
    receiver.respond_to_all(MockResponse::Close);
    assert!(failure(&world, &["ci"]).contains("Check the receiver"));
    assert_eq!(receiver.requests().len(), 6, "nothing is retried");
    assert_eq!(world.json(&["endpoint", "show", "ci"])["state"], "active");

    world.run(&["endpoint", "pause", "ci"]);
    receiver.respond_to_all(MockResponse::status(301));
    assert_eq!(world.json(&["endpoint", "test", "ci"])["accepted"], true);
    receiver.respond_to_all(MockResponse::Endless);
    assert_eq!(world.json(&["endpoint", "test", "ci"])["attempts"][0]["response"]["truncated"], true);

    world.sql.batch_execute("UPDATE endpoints SET allow_private = false").await.unwrap();
    assert!(failure(&world, &["ci"]).contains("public"));
    let removed = world.json(&["endpoint", "remove", "ci"]);
    assert!(!failure(&world, &[removed["endpoint_id"].as_str().unwrap()]).contains("POST"));
    assert_eq!(receiver.requests().len(), 8);
}

#[tokio::test]
async fn latest_respects_the_scope_and_the_filters() {
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    let server = world.serve();
    let work = world.checkout(&world.repository(&server, "team/app")).await;
    world.endpoint("tags", "team/app", &receiver.url("/"), &["--tag", "v*"]);
    assert!(failure(&world, &["tags", "--latest"]).contains("no event"));

    let other = world.repository(&server, "other");
    for (remote, refspec) in
        [("origin", "HEAD:main"), ("origin", "HEAD:main"), ("origin", "HEAD:topic"), (&other, "HEAD:main")]
    {
        work.ok(["commit", "--allow-empty", "--message", refspec]).await;
        work.ok(["push", remote, refspec]).await;
    }
    world.until("four events", "SELECT count(*) / 4 FROM outbox_events").await;
    let options = ["--format=github", "--branch=main", "--event-type=push", "--event-type=create"];
    world.endpoint("ci", "team/*", &receiver.url("/"), &options);
    world.run(&["endpoint", "test", "ci", "--latest"]);
    assert_eq!(payloads(&receiver.requests())[0]["after"], work.ok(["rev-parse", "HEAD~2"]).await);

    let events = world.json(&["event", "list"]);
    let id = |age: usize| events[age]["event_id"].as_str().unwrap();
    assert!(failure(&world, &["ci", "--event", id(0)]).contains("does not subscribe"));
    assert!(failure(&world, &["ci", "--event", id(1)]).contains("topic"));
    assert!(failure(&world, &["tags", "--latest"]).contains("No recent event"));
    world.run(&["endpoint", "test", "ci", "--event", id(3)]);
    assert_eq!(receiver.requests().len(), 3, "the first push is a create and a push");
    assert_eq!(world.json(&["delivery", "list"]), json!([]));
}

#[tokio::test]
async fn surehook_receive_verifies_a_ping_and_builds_nothing() {
    let world = World::new().await;
    let arguments = ["receive", "--listen", "127.0.0.1:0", "--exec", "true"];
    let receiver = world.start_in(&world.database_url, &arguments, &[("SUREHOOK_SECRET", SECRET)]);
    world.endpoint("ci", "*", &format!("http://{}", receiver.address), &[]);
    assert!(world.run(&["endpoint", "test", "ci"]).contains("pong"));
    assert_eq!(world.json(&["receive", "list"]), json!([]));
    world.run(&["endpoint", "set", "ci", "--secret", "another secret"]);
    assert!(failure(&world, &["ci"]).contains("< HTTP 401"));
}

#[tokio::test]
async fn a_rejection_names_the_form_of_a_plain_secret_for_standard_webhooks() {
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    world.endpoint("plain", "*", &receiver.url("/"), &[]);
    world.endpoint("forge", "*", &receiver.url("/"), &["--format", "gitea"]);
    world.run(&["endpoint", "add", "generated", "--repo", "*", "--url", &receiver.url("/"), "--allow-private"]);
    for (name, status, is_advised) in
        [("plain", 401, true), ("plain", 404, false), ("forge", 401, false), ("generated", 401, false)]
    {
        receiver.respond_to_all(MockResponse::status(status));
        let text = failure(&world, &[name]);
        assert_eq!(text.contains("Standard Webhooks library"), is_advised, "{name}, {status}: {text}");
        assert!(!text.contains(SECRET), "{text}");
    }
}

#[tokio::test]
async fn a_failure_behind_a_proxy_names_the_setting_that_helps() {
    let (world, proxy) = (World::new().await, Receiver::accepting().await);
    proxy.respond_to_all(MockResponse::status(403));
    // A label of this length fails to resolve without a DNS query.
    let unresolvable = format!("http://{}.test/", "a".repeat(64));
    let loopback = ["--allow-range", "127.0.0.0/8", "--allow-range", "::1/128"];
    let local = proxy.url("/").replace("127.0.0.1", "localhost");
    for (name, url) in [("unresolvable", unresolvable.as_str()), ("local", local.as_str())] {
        world.run(&[&["endpoint", "add", name, "--repo", "*", "--url", url][..], &loopback[..]].concat());
    }
    let hint = |name: &str, variable: &str| {
        let mut command = world.command(&world.database_url, &["endpoint", "test", name, "--json"]);
        let output = command.env(variable, proxy.url("/")).output().unwrap();
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        report["hint"].as_str().unwrap().to_owned()
    };

    for (name, variable, expected) in [
        ("unresolvable", "HTTPS_PROXY", "set outbound.proxy"),
        ("unresolvable", "SUREHOOK_PROXY", "--allow-private true"),
        ("local", "SUREHOOK_PROXY", "--allow-private true"),
    ] {
        let text = hint(name, variable);
        assert!(text.contains(expected), "{name} with {variable}: {text}");
    }

    // The receiver has responded, or the proxy already gets the name.
    assert!(!hint("local", "HTTPS_PROXY").contains("proxy"));
    world.run(&["endpoint", "set", "unresolvable", "--allow-private", "true"]);
    assert!(!hint("unresolvable", "SUREHOOK_PROXY").contains("--allow-private"));
}
