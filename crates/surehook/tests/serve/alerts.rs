//! Alerts are opened, sent to PagerDuty and to a native endpoint, and resolved. A failed alert raises only one more.

use serde_json::Value;
use surehook_testkit::eventually;
use surehook_testkit::receiver::{MockResponse, Receiver, Request};

use super::pager::{ROUTING_KEY, violations};
use crate::world::{DEADLINE, World, payloads};

fn pager(world: &World, receiver: &Receiver) {
    world.run(&[
        "endpoint",
        "add",
        "pager",
        "--alerts",
        "--format",
        "pagerduty",
        "--secret",
        ROUTING_KEY,
        "--url",
        &receiver.url("/v2/enqueue"),
        "--allow-private",
    ]);
}

fn bodies(requests: &[Request]) -> Vec<Value> {
    requests
        .iter()
        .map(|request| {
            assert_eq!(violations(request), Vec::<String>::new());
            serde_json::from_str(request.text()).unwrap()
        })
        .collect()
}

#[tokio::test]
async fn a_dead_letter_pages_and_its_replay_resolves() {
    let world = World::new().await;
    let server = world.serve();
    let url = world.repository(&server, "app");
    let ci = Receiver::start(|_| MockResponse::status(400)).await;
    // PagerDuty is busy at first: an alert is retried like everything else.
    let busy = MockResponse::with_header(429, "retry-after", "1");
    let pagerduty = Receiver::with_responses([busy], MockResponse::status(202)).await;
    let chat = Receiver::accepting().await;
    world.endpoint("ci", "app", &ci.url("/"), &["--max-attempts", "1"]);
    world.endpoint("everything", "*", &chat.url("/all"), &[]);
    pager(&world, &pagerduty);
    world.run(&["endpoint", "add", "chat", "--alerts", "--url", &chat.url("/alerts"), "--allow-private"]);

    let work = world.checkout(&url).await;
    work.commit("file", "1").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    let paged = bodies(&pagerduty.wait_for(2).await);
    assert_eq!(paged[0], paged[1], "a retry says the same");
    assert_eq!(paged[0]["routing_key"], ROUTING_KEY);
    assert_eq!(paged[0]["event_action"], "trigger");
    assert_eq!(paged[0]["payload"]["severity"], "error");
    assert!(paged[0]["payload"]["summary"].as_str().unwrap().contains("endpoint ci has 1 dead letter (max_attempts)"));
    let shown = world.json(&["alert", "list"]);
    assert_eq!(shown[0]["kind"], "dead_letters");
    assert_eq!(
        world
            .count("SELECT count(*) FROM outbox_events WHERE encode(payload, 'escape') LIKE '%0123456789abcdef%'")
            .await,
        0
    );

    ci.respond_to_all(MockResponse::status(200));
    let dead = world.json(&["dlq", "list"]);
    world.run(&["dlq", "replay", dead[0]["delivery_id"].as_str().unwrap()]);
    let paged = bodies(&pagerduty.wait_for(3).await);
    assert_eq!(paged[2]["event_action"], "resolve");
    assert_eq!(paged[2]["dedup_key"], paged[0]["dedup_key"]);
    assert_eq!(paged[2]["routing_key"], ROUTING_KEY);
    assert_eq!(world.json(&["alert", "list"]), serde_json::json!([]));
    assert_eq!(world.json(&["alert", "list", "--all"]).as_array().unwrap().len(), 1);

    // The native endpoint gets the same alert, and the endpoint for all pushes gets none.
    let sent = eventually(DEADLINE, async || {
        let sent: Vec<Request> = chat.requests().into_iter().filter(|r| r.path == "/alerts").collect();
        (sent.len() >= 2).then_some(sent)
    })
    .await;
    let states: Vec<Value> = payloads(&sent).iter().map(|body| body["state"].clone()).collect();
    assert_eq!(states, ["open", "resolved"]);
    world.drained().await;
    let pushes: Vec<Request> = chat.requests().into_iter().filter(|r| r.path == "/all").collect();
    assert_eq!(payloads(&pushes).len(), 1);
}

#[tokio::test]
async fn undeliverable_alerts_raise_only_one_further_alert() {
    let mut world = World::new().await;
    world.enable_loop_control();
    let server = world.serve();
    let url = world.repository(&server, "app");
    let ci = Receiver::start(|_| MockResponse::status(410)).await;
    let pagerduty = Receiver::start(|_| MockResponse::status(400)).await;
    world.endpoint("ci", "app", &ci.url("/"), &[]);
    pager(&world, &pagerduty);
    world.run(&["endpoint", "set", "pager", "--max-attempts", "1"]);
    let work = world.checkout(&url).await;
    work.commit("file", "1").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    // The alert becomes a dead letter, and so does the alert about that.
    world.until("two dead alerts", "SELECT count(*) / 2 FROM outbox_dlq WHERE event_type = 'surehook.alert'").await;
    let seen = world.count("SELECT count(*) FROM outbox_events").await;
    for name in ["health", "alerting", "alerting"] {
        world.run_loop(name).await;
    }
    assert_eq!(world.count("SELECT count(*) FROM outbox_events").await, seen);
    let open = world.json(&["alert", "list"]);
    let mut kinds = Vec::from_iter(open.as_array().unwrap().iter().map(|alert| alert["kind"].as_str().unwrap()));
    kinds.sort_unstable();
    assert_eq!(kinds, ["alert_endpoint_failing", "endpoint_gone"]);
    world.run(&["endpoint", "resume", "ci"]);
}

#[tokio::test]
async fn pagerduty_endpoint_requires_a_routing_key_and_alerts() {
    let world = World::new().await;
    let refused = |arguments: &[&str]| {
        let output = world.command(&world.database_url, arguments).output().unwrap();
        assert!(!output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    let pager = ["endpoint", "add", "pager", "--format", "pagerduty"];
    let without_key = refused(&[&pager[..], &["--alerts"]].concat());
    assert!(without_key.contains("routing key"), "{without_key}");
    let pushes =
        refused(&[&pager[..], &["--repo", "*", "--url", "https://example.com/", "--secret", ROUTING_KEY]].concat());
    assert!(pushes.contains("--alerts"), "{pushes}");
    world.run(&[&pager[..], &["--alerts", "--secret", ROUTING_KEY]].concat());
    assert_eq!(world.json(&["endpoint", "show", "pager"])["url"], "https://events.pagerduty.com/v2/enqueue");
}
