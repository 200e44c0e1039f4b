//! What an operator uses during an incident: explanations by commit, response headers and list filters.

use std::process::Command;

use serde_json::{Value, json};
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{add, attempts, enqueue, enqueue_push, failure};
use crate::world::{Running, World};

const COMMIT: &str = "3f2a91c0aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";

/// Runs a command locally and through the API, which must agree on `field`. Returns it for each item.
fn listed(world: &World, server: &Running, token: &str, line: &str, field: &str) -> Vec<Value> {
    let arguments: Vec<&str> = line.split(' ').collect();
    let url = format!("http://{}", server.address);
    let mut remote = world.command(&world.database_url, &["--json", "--server", &url]);
    let output = remote.args(&arguments).env("SUREHOOK_TOKEN", token).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    let [local, remote] = [world.json(&arguments), serde_json::from_slice(&output.stdout).unwrap()].map(|items| {
        items.as_array().unwrap().iter().map(|item| item.pointer(field).unwrap().clone()).collect::<Vec<_>>()
    });
    assert_eq!(local, remote, "{line}");
    local
}

fn admin_token(world: &World) -> String {
    world.json(&["token", "create", "--admin"])["token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_commit_is_explained_with_response_headers_but_no_credentials() {
    let world = World::new().await;
    let (server, token) = (world.serve(), admin_token(&world));
    let headers = [
        ("X-Request-Id", "r-17"),
        ("Set-Cookie", "id=hunter2"),
        ("X-Amz-Security-Token", "hunter2"),
        ("X-Jenkins-Session", "hunter2"),
        ("X-Upstream", "Bearer hunter2"),
        ("WWW-Authenticate", "Negotiate hunter2"),
        ("Location", "/queue/7?ticket=hunter2"),
        ("X-Echo", "got hunter2-of-the-endpoint"),
    ];
    let mut headers = Vec::from(headers.map(|(name, value)| (name.to_owned(), value.to_owned())));
    headers.extend((0..30).map(|number| (format!("X-Long-{number}"), "x".repeat(1_000))));
    let response = MockResponse::Status { code: 200, headers, body: b"ignored".to_vec() };
    let receiver = Receiver::with_responses([], response).await;
    for name in ["one", "two"] {
        add(&world, name, &receiver.url("/"), &["--header", "X-Key: hunter2-of-the-endpoint"]);
        enqueue_push(&world, name, &json!({ "ref": "refs/heads/main", "after": COMMIT }).to_string()).await;
    }
    world.drained().await;
    for stored in attempts(&world, "one", "response_headers", 1).await {
        // The text is hexadecimal.
        assert!((6_000..=8_194).contains(&stored.len()) && !stored.contains("68756e74657232"), "{stored}");
    }
    for commit in [COMMIT, &COMMIT[..7], &COMMIT[..12].to_uppercase()] {
        let line = format!("delivery explain {commit}");
        assert_eq!(listed(&world, &server, &token, &line, "/delivery/endpoint_name"), ["two", "one"]);
    }
    let line = format!("delivery explain {COMMIT}");
    let first = listed(&world, &server, &token, &line, "/attempts/0/response_headers/0");
    assert_eq!(first[0], json!(["x-request-id", "r-17"]));
    let id = attempts(&world, "one", "delivery_id", 1).await.remove(0);
    for verb in ["show", "explain"] {
        let text = world.run(&["delivery", verb, &id[..8]]);
        let lines = ["| x-request-id: r-17", "| set-cookie: ***", "| location: /queue/7?ticket=***", "| ignored"];
        assert!(lines.iter().all(|line| text.contains(line)), "{text}");
    }
    assert!(failure(&world, &["delivery", "explain", "abcdef123"]).contains("status abcdef123"));
}

#[tokio::test]
async fn lists_take_a_time_range_and_the_state_delivered() {
    let world = World::new().await;
    let (server, token) = (world.serve(), admin_token(&world));
    let receiver = Receiver::accepting().await;
    for name in ["old", "new"] {
        add(&world, name, &receiver.url("/"), &[]);
        enqueue(&world, name, "1").await;
        world.drained().await;
        world.run(&["endpoint", "backfill", name, "--since", "1h"]);
    }
    let list = |line: &str, field: &str| listed(&world, &server, &token, line, field);
    assert_eq!(list("delivery list --state delivered", "/status"), ["published", "published"]);
    let check_range = |line: &str, field: &str| {
        let times = list(line, field);
        assert_eq!(times.len(), 2, "{line}");
        let newest = times[0].as_str().unwrap();
        assert_eq!(list(&format!("{line} --since {newest}"), field), times[..1], "{line}");
        assert_eq!(list(&format!("{line} --since 1d --until {newest}"), field), times[1..], "{line}");
    };
    for line in ["delivery list", "event list", "job list"] {
        check_range(line, "/created_at");
    }
    check_range("audit list --action endpoint.create", "/occurred_at");
    // Last, because the server records events for alerts.
    let alerts = "INSERT INTO alerts (kind, subject, details, opened_at, resolved_at)
                  SELECT 'dead_letters', n::text, '', now() - n * interval '1 hour', now() FROM generate_series(1, 2) AS n";
    world.sql.batch_execute(alerts).await.unwrap();
    check_range("alert list --all", "/opened_at");
    assert!(failure(&world, &["event", "list", "--since", "1h", "--until", "2h"]).contains("Swap since and until"));
}

#[tokio::test]
async fn two_installations_keep_their_sessions_and_a_typo_keeps_the_filter_form() {
    let worlds = [World::new().await, World::new().await];
    let servers = worlds.each_ref().map(World::serve);
    let jar = worlds[0].data().join("cookies");
    let browse = |server: &Running, path: &str, form: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--include", "--cookie"]).arg(&jar).arg("--cookie-jar").arg(&jar).args(form);
        String::from_utf8(curl.arg(format!("http://{}/-/{path}", server.address)).output().unwrap().stdout).unwrap()
    };
    for (world, server) in worlds.iter().zip(&servers) {
        browse(server, "sign-in", &["--data", &format!("token={}", admin_token(world))]);
    }
    add(&worlds[0], "jenkins", "http://127.0.0.1:1/", &[]);
    assert!(browse(&servers[1], "events", &[]).starts_with("HTTP/1.1 200"));
    for (path, status, message) in [
        ("deliveries?endpoint=jenkisn", 200, "Did you mean jenkins?"),
        ("dead-letters?endpoint=jenkisn", 200, "Did you mean jenkins?"),
        ("events?repository=missing", 200, "no repository named missing"),
        ("deliveries?status=delivered&since=2h&until=now", 200, "No matching deliveries"),
        ("audit?until=1d", 200, "No matching entries"),
        ("jobs?since=yesterday", 422, "Give an age"),
    ] {
        let page = browse(&servers[0], path, &[]);
        assert!(page.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {page}");
        assert!(page.contains(message) && page.contains("name=\"until\""), "{path}: {page}");
    }
}
