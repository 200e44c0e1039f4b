//! A 409 response counts as delivered only if it can be about a duplicate, as after a restore.

use std::collections::HashSet;

use surehook_testkit::postgres;
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{FAST_RETRIES, add, attempts, enqueue, outcomes};
use crate::world::World;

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
        work.ok(["push", "--quiet", "origin", &format!("HEAD:refs/heads/branch-{text}")]).await;
    }
    receiver.wait_for(5).await;
    drop(server);

    // The database goes back to the backup while the repository keeps its newer pushes.
    let restored = postgres::empty_database().await;
    (world.database_url, world.sql) = (restored.url().to_owned(), restored.client().await);
    world.run(&["restore", &backup, "--data", &data, "--resume"]);
    world.run(&["endpoint", "resume", "pending"]);
    let _server = world.serve();
    assert_eq!(attempts(&world, "recaptured", "outcome", 3).await, ["conflict"; 3]);
    assert_eq!(outcomes(&world, "pending").await, ["conflict"; 2]);

    // A later event cannot have arrived.
    receiver.respond_to_all(MockResponse::status(409));
    enqueue(&world, "pending", "3").await;
    assert_eq!(outcomes(&world, "pending").await[2..], ["strike"; 5]);
    assert_eq!(world.count("SELECT count(*) FROM outbox_dlq").await, 1);
}

#[tokio::test]
async fn a_failover_is_detected() {
    let world = World::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(409)], MockResponse::status(200)).await;
    add(&world, "ci", &receiver.url("/"), FAST_RETRIES);
    enqueue(&world, "ci", "{}").await;
    let other = postgres::empty_database().await;
    let database = surehook_runtime::Database::connect(other.url(), "test", 1).unwrap();
    surehook_store::prepare(&database).await.unwrap();
    database.close().await;
    // A dump carries the identity of the database that it was taken from.
    let row = other.client().await.query_one("SELECT identity FROM outbox_identity", &[]).await.unwrap();
    world.sql.execute("UPDATE outbox_identity SET identity = $1", &[&row.get::<_, &str>(0)]).await.unwrap();
    let _server = world.serve();
    assert_eq!(outcomes(&world, "ci").await, ["conflict"]);
}
