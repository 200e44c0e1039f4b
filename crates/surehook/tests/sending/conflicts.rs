//! A 409 response counts as delivered only if it can be about a duplicate.

use std::collections::HashSet;

use surehook_testkit::postgres;
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{FAST_RETRIES, add, attempts, enqueue, outcomes};
use crate::world::World;

async fn responding_with(statuses: &[u16]) -> Receiver {
    Receiver::with_responses(statuses.iter().copied().map(MockResponse::status), MockResponse::status(200)).await
}

#[tokio::test]
async fn a_409_is_retried_unless_the_delivery_may_have_arrived() {
    let world = World::new().await;
    let _server = world.serve();
    let status = MockResponse::status;
    let body = br#"{"build":1,"same_body":true,"status":"seen"}"#.to_vec();
    for (name, responses, expected) in [
        ("busy", vec![status(409), status(409)], &["strike", "strike", "success"][..]),
        ("throttled", vec![status(429), status(409)], &["busy", "strike", "success"]),
        ("lost-response", vec![MockResponse::Close, status(409)], &["unanswered", "conflict"]),
        ("failed-late", vec![status(500), status(409)], &["strike", "conflict"]),
        ("marked", vec![MockResponse::with_header(409, "X-Webhook-Duplicate", "true")], &["conflict"]),
        ("old-receiver", vec![MockResponse::Status { code: 409, headers: Vec::new(), body }], &["conflict"]),
    ] {
        let receiver = Receiver::with_responses(responses, status(200)).await;
        add(&world, name, &receiver.url("/"), FAST_RETRIES);
        enqueue(&world, name, "{}").await;
        assert_eq!(outcomes(&world, name).await, expected, "{name}");
    }
}

#[tokio::test]
async fn expired_lease_makes_409_count_as_delivered_until_the_first_success() {
    let world = World::new().await;
    let receiver = responding_with(&[409, 409, 200, 409, 409]).await;
    add(&world, "ci", &receiver.url("/"), FAST_RETRIES);
    for _ in 0..4 {
        enqueue(&world, "ci", "{}").await;
    }
    let abandon = "UPDATE outbox_lanes SET owner = gen_random_uuid(), leased_until = now(), ready_at = now()";
    world.sql.execute(abandon, &[]).await.unwrap();
    let _server = world.serve();
    assert_eq!(outcomes(&world, "ci").await, ["conflict", "conflict", "success", "strike", "strike", "success"]);
}

#[tokio::test]
async fn replay_makes_409_count_as_delivered_unless_its_id_is_new() {
    let world = World::new().await;
    let _server = world.serve();
    for (name, flags, expected) in [("same", &[][..], "conflict"), ("new", &["--new-id"], "strike")] {
        let receiver = responding_with(&[500, 409]).await;
        add(&world, name, &receiver.url("/"), &["--max-attempts", "1"]);
        enqueue(&world, name, "{}").await;
        let id = &attempts(&world, name, "delivery_id", 1).await[0];
        world.run(&[&["dlq", "replay", id], flags].concat());
        assert_eq!(outcomes(&world, name).await, ["strike", expected], "{name}");
    }
}

#[tokio::test]
async fn restore_makes_409_count_as_delivered() {
    let mut world = World::new().await;
    let server = world.serve();
    let url = world.repository(&server, "app");
    let mut seen = HashSet::new();
    let receiver = Receiver::start(move |request| {
        MockResponse::status(if seen.insert(request.header("x-webhook-id").unwrap().to_owned()) { 202 } else { 409 })
    })
    .await;
    world.endpoint("recaptured", "app", &receiver.url("/"), FAST_RETRIES);
    add(&world, "pending", &receiver.url("/"), FAST_RETRIES);
    world.run(&["endpoint", "pause", "pending"]);
    enqueue(&world, "pending", "1").await;
    enqueue(&world, "pending", "2").await;
    let [backup, data] = ["backup", "restored"].map(|name| world.data().join(name).display().to_string());
    world.run(&["backup", &backup]);
    world.run(&["endpoint", "resume", "pending"]);
    let work = world.checkout(&url).await;
    for text in ["1", "2", "3"] {
        work.commit("file", text).await;
        work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    }
    receiver.wait_for(5).await;
    drop(server);

    // The database goes back to the backup while the repository keeps its newer pushes.
    let restored = postgres::empty_database().await;
    (world.database_url, world.sql) = (restored.url().to_owned(), restored.client().await);
    world.run(&["restore", &backup, "--data", &data]);
    world.run(&["endpoint", "resume", "pending"]);
    let _server = world.serve();
    assert_eq!(attempts(&world, "recaptured", "outcome", 3).await, ["conflict"; 3]);
    assert_eq!(outcomes(&world, "pending").await, ["conflict"; 2]);

    // A later event may be new, so it gets every retry before its 409 counts as delivered.
    receiver.respond_to_all(MockResponse::status(409));
    enqueue(&world, "pending", "3").await;
    assert_eq!(outcomes(&world, "pending").await[2..], ["strike", "strike", "strike", "strike", "conflict"]);
    assert_eq!(world.count("SELECT count(*) FROM outbox_dlq").await, 0);
}

#[tokio::test]
async fn a_restore_by_other_tools_is_detected() {
    let world = World::new().await;
    let receiver = responding_with(&[409]).await;
    add(&world, "ci", &receiver.url("/"), FAST_RETRIES);
    enqueue(&world, "ci", "{}").await;
    let other = postgres::empty_database().await;
    let database = surehook_outbox::Database::connect(other.url(), "test", 1).unwrap();
    surehook::store::prepare(&database).await.unwrap();
    database.close().await;
    // A dump carries the identity of the database that it was taken from.
    let row = other.client().await.query_one("SELECT identity FROM outbox_identity", &[]).await.unwrap();
    world.sql.execute("UPDATE outbox_identity SET identity = $1", &[&row.get::<_, &str>(0)]).await.unwrap();
    let _server = world.serve();
    assert_eq!(outcomes(&world, "ci").await, ["conflict"]);
}
