//! Diagnosing and fixing a failing endpoint from the command line.

use serde_json::{Value, json};
use surehook_testkit::eventually;
use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::world::{DEADLINE, World};

async fn publish(world: &World) {
    let sql = "SELECT outbox_enqueue_many(ARRAY['OrderPlaced'], ARRAY['order'], ARRAY['{}'::bytea])";
    world.sql.batch_execute(sql).await.unwrap();
}

/// Waits until the only endpoint has this health, pending count and dead-letter count.
async fn wait_for_status(world: &World, expected: Value) -> Value {
    eventually(DEADLINE, async || {
        let listed = world.json(&["endpoint", "list"])[0].take();
        (json!([listed["health"], listed["pending"], listed["dead_letters"]]) == expected).then_some(listed)
    })
    .await
}

#[tokio::test]
async fn a_dead_letter_alerts_until_its_replay_reaches_the_corrected_url() {
    let (world, fixed) = (World::new().await, Receiver::accepting().await);
    let broken = Receiver::start(|_| MockResponse::status(401)).await;
    let _server = world.serve();
    world.endpoint("ci", "*", &broken.url("/"), &["--max-attempts=1"]);
    wait_for_status(&world, json!(["new", 0, 0])).await;
    publish(&world).await;
    assert_eq!(wait_for_status(&world, json!(["failing", 0, 1])).await["state"], "active");
    assert!(world.run(&["endpoint", "list"]).contains(" 401"));
    world.until("the alert", "SELECT count(*) FROM alerts").await;

    broken.respond_to_all(MockResponse::with_header(429, "retry-after", "600"));
    world.run(&["dlq", "replay", "--endpoint", "ci"]);
    wait_for_status(&world, json!(["failing", 1, 0])).await;
    let still_open = "SELECT count(*) FROM alerts WHERE resolved_at IS NULL AND details LIKE '%not delivered yet'";
    world.until("a check during the replay", still_open).await;

    assert_eq!(world.json(&["endpoint", "set", "ci", "--max-attempts=2"])["retried"], 0);
    assert_eq!(world.json(&["endpoint", "set", "ci", "--url", &fixed.url("/")])["retried"], 1);
    fixed.wait_for(1).await;
    assert_eq!(wait_for_status(&world, json!(["healthy", 0, 0])).await["last_error"], Value::Null);
    world.until("the resolution", "SELECT count(resolved_at) FROM alerts").await;
    assert_eq!(world.count("SELECT count(*) FROM alerts").await, 1);
}

#[tokio::test]
async fn text_output_hides_credentials_unless_revealed() {
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    world.endpoint("ci", "*", &receiver.url("/?key=hush1"), &["--header", "X-Team: hush2"]);
    for (command, credentials) in [(&["list"][..], 1), (&["show", "ci"], 2), (&["set", "ci"], 2), (&["test", "ci"], 2)]
    {
        let shown = |options: &[&str]| world.run(&[&["endpoint"], command, options].concat()).matches("hush").count();
        assert_eq!([shown(&[]), shown(&["--reveal"]), shown(&["--json"])], [0, credentials, 2], "{command:?}");
    }
    for location in [receiver.url("/new?key=hush1"), "/new?key=hush1".into()] {
        receiver.respond_to_all(MockResponse::with_header(301, "location", &location));
        let output = world.command(&world.database_url, &["endpoint", "test", "ci"]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("/new?key=***") && !text.contains("hush"), "{text}");
    }
}

#[tokio::test]
async fn a_new_url_closes_the_circuit() {
    let (world, broken) = (World::new().await, Receiver::start(|_| MockResponse::Reset).await);
    let _server = world.serve();
    world.endpoint("ci", "*", &broken.url("/"), &["--retry-max-delay=10ms"]);
    publish(&world).await;
    world.until("an open circuit", "SELECT count(*) FROM outbox_windows WHERE circuit = 'open'").await;
    // It never responds, so no probe can close the circuit.
    let silent = Receiver::start(|_| MockResponse::Hang).await;
    world.run(&["endpoint", "set", "ci", "--url", &silent.url("/")]);
    world.until("a closed circuit", "SELECT count(*) FROM outbox_windows WHERE circuit = 'closed'").await;
    silent.wait_for(1).await;
}

#[tokio::test]
async fn alerts_opened_at_the_same_time_are_paged_without_gaps() {
    let world = World::new().await;
    let insert = "INSERT INTO alerts (kind, subject, details, opened_at)
                  SELECT 'drift', n, '', now() - n / 2 * interval '1 hour' FROM generate_series(1, 3) AS n";
    world.sql.batch_execute(insert).await.unwrap();
    for (options, expected) in [(&[][..], ["2", "3", "1"]), (&["--all"], ["1", "2", "3"])] {
        let mut cursor: Option<String> = None;
        for subject in expected {
            let page = world.json(&[&["alert", "list", "--limit=1"], options, cursor.as_deref().as_slice()].concat());
            assert_eq!(page[0]["subject"], subject);
            cursor = page[0]["next_cursor"].as_str().map(|cursor| format!("--cursor={cursor}"));
        }
        assert_eq!(cursor, None);
    }
}
