//! Copies of a database that `pg_dump` has made, with and without data.

use surehook_outbox::{Outbox, Wake, Worker, WorkerSettings};
use surehook_runtime::Database;
use surehook_testkit::{DEADLINE, eventually, postgres};

use super::refused_copies::until_readiness;
use super::{empty_world, execute, run, subscribe};
use crate::databases::assert_mentions;
use crate::world::{World, payloads};

pub(super) async fn copy_of(original: &World, schema: Option<&str>, options: &[&str]) -> World {
    let copy = empty_world(schema).await;
    postgres::load(&copy.database_url, &postgres::dump(&original.database_url, options));
    copy
}

/// The number of rows in each table that has any.
async fn row_counts(world: &World) -> Vec<String> {
    let sql = "SELECT relname || ' ' || total
                 FROM pg_class, query_to_xml(format('SELECT count(*) FROM %s', oid::regclass), false, true, '') AS result,
                      substring(result::text FROM '<count>(\\d+)') AS total
                WHERE relkind = 'r' AND relnamespace = to_regnamespace('hooks') AND total <> '0' ORDER BY 1";
    world.sql.query(sql, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

#[tokio::test]
async fn migrate_completes_a_copy_without_data() {
    let original = empty_world(Some("hooks")).await;
    original.run(&["migrate"]);
    let copy = copy_of(&original, Some("hooks"), &["--schema-only", "--no-privileges"]).await;
    assert_eq!(copy.json(&["migrate"])["applied"], 0);
    let expected = row_counts(&original).await;
    assert!(expected.contains(&"surehook_installation 1".to_owned()), "{expected:?}");
    assert_eq!(row_counts(&copy).await, expected, "add a migration's initial rows to store/migrate/schema_only.sql");

    let receiver = subscribe(&copy).await;
    let _worker = copy.worker();
    execute(&copy, "SELECT hooks.outbox_publish('T', 'a', '1')").await;
    assert_eq!(payloads(&receiver.wait_for(1).await), [1]);
}

#[tokio::test]
async fn migrate_recognizes_a_copy_without_data_and_comments() {
    let copy = copy_of(&World::new().await, None, &["--schema-only", "--no-comments"]).await;
    let error = run(&copy, 1, &["migrate"]);
    assert_mentions(&error, &["has surehook's tables", "dump it again with its comments"]);
    assert!(!error.contains("nother application"), "{error}");
}

#[tokio::test]
async fn a_paused_copy_sends_nothing_until_it_is_resumed() {
    let original = World::new().await;
    let receiver = subscribe(&original).await;
    let original_worker = original.worker();
    let has_started = "SELECT count(*) FROM outbox_identity
                        WHERE identity = outbox_database_identity() AND EXISTS (SELECT FROM outbox_workers)";
    original.until("the worker", has_started).await;
    assert_mentions(&run(&original, 1, &["restore", "--paused"]), &["A worker is running", "not paused"]);

    // The copy has the heartbeat of the original's worker.
    let copy = copy_of(&original, None, &[]).await;
    drop(original_worker);
    execute(&copy, "UPDATE outbox_workers SET heartbeat_at = now(); SELECT outbox_publish('T', 'a', '1')").await;
    assert_eq!(copy.json(&["restore", "--paused"])["was_paused"], false);
    assert_eq!(copy.json(&["restore", "--paused"])["was_paused"], true);

    execute(&copy, "DELETE FROM outbox_workers").await;
    // Only a process without a worker sets this time.
    let is_checked = "SELECT count(partitions_checked_at) FROM outbox_retention";
    let outbox = Outbox::builder(&copy.database_url).connect().await.unwrap();
    let embedded = outbox.worker().without_retention().start().await.unwrap();
    copy.until("the library's sweep", is_checked).await;
    embedded.stop().await;
    let _worker = copy.worker();
    assert_mentions(&copy.log(), &["this installation is paused"]);
    assert_eq!(copy.count("SELECT count(*) FROM outbox_staged_events").await, 1);
    assert!(receiver.requests().is_empty());

    copy.run(&["restore", "--resume"]);
    assert_eq!(payloads(&receiver.wait_for(1).await), [1]);
}

/// Replaces the schema `hooks` under the open connections of running processes.
pub(super) async fn refresh(world: &World, dump: &str) {
    // The statement can deadlock with those processes.
    eventually(DEADLINE, async || world.sql.batch_execute("DROP SCHEMA hooks CASCADE").await.ok()).await;
    postgres::load(&world.database_url, dump);
}

/// The commands that `doctor` advises because no worker is running, in order.
fn advised_commands(world: &World) -> Vec<String> {
    let output = world.command(&world.database_url, &["doctor", "--json"]).output().unwrap();
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let mut findings = report["findings"].as_array().unwrap().iter();
    let finding = findings.find(|finding| finding["found"].as_str().unwrap().ends_with("is running")).unwrap();
    let steps = finding["advice"].as_str().unwrap().lines();
    steps.filter_map(|step| Some(step.split_once(": surehook ")?.1.to_owned())).collect()
}

pub(super) async fn until_logged(world: &World, words: &str, times: usize) {
    eventually(DEADLINE, async || (world.log().matches(words).count() >= times).then_some(())).await;
}

#[tokio::test]
async fn a_running_worker_sends_from_a_refresh_only_after_a_resume() {
    let production = empty_world(Some("hooks")).await;
    let receiver = subscribe(&production).await;
    let without_events = postgres::dump(&production.database_url, &[]);
    execute(&production, "SELECT hooks.outbox_publish('T', 'a', '1')").await;
    let dump = postgres::dump(&production.database_url, &[]);
    let staging = copy_of(&production, Some("hooks"), &[]).await;
    staging.run(&["restore", "--paused"]);
    let worker = staging.worker();

    refresh(&staging, &dump).await;
    until_logged(&staging, "the database was replaced", 1).await;
    staging.until("the worker's halt", "SELECT (count(*) = 0)::integer::bigint FROM hooks.outbox_workers").await;
    until_readiness(&worker, 200, "the database was replaced").await;
    assert_eq!(advised_commands(&staging), ["restore --resume", "restore --paused"]);
    staging.run(&["restore", "--paused"]);
    assert_eq!(advised_commands(&staging), ["restore --resume"]);
    drop(staging.worker());
    assert!(receiver.requests().is_empty());
    staging.run(&["restore", "--resume"]);
    assert_eq!(payloads(&receiver.wait_for(1).await), [1]);

    // The worker is sending when the next refresh begins.
    refresh(&staging, &without_events).await;
    until_logged(&staging, "the database was replaced", 2).await;
    execute(&staging, "SELECT hooks.outbox_publish('T', 'a', '2')").await;
    until_readiness(&worker, 503, "the database was replaced").await;
    assert_eq!((worker.get("/healthz").await.0, receiver.requests().len()), (200, 1));
    staging.run(&["restore", "--resume"]);
    assert_eq!(payloads(&receiver.wait_for(2).await), [1, 2]);
}

#[tokio::test]
async fn a_library_worker_stops_in_another_database_until_it_is_resumed() {
    let world = World::new().await;
    let receiver = subscribe(&world).await;
    let outbox = Outbox::builder(&world.database_url).connect().await.unwrap();
    let worker = outbox.worker().start().await.unwrap();
    world.until("a heartbeat", "SELECT count(*) FROM outbox_workers WHERE heartbeat > 1").await;
    execute(&world, "UPDATE surehook_installation SET installation_id = gen_random_uuid(); DELETE FROM outbox_workers")
        .await;
    eventually(DEADLINE, async || worker.problems().concat().contains("was replaced").then_some(())).await;
    execute(&world, "SELECT outbox_publish('T', 'a', '1')").await;
    world.until("the fan-out", "SELECT count(*) FROM outbox_lanes WHERE ready_at IS NOT NULL AND owner IS NULL").await;
    assert!(receiver.requests().is_empty());
    world.run(&["restore", "--resume"]);
    assert_eq!(payloads(&receiver.wait_for(1).await), [1]);
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_is_refused_while_a_worker_has_heartbeats() {
    let copy = World::new().await;
    execute(&copy, "UPDATE outbox_identity SET identity = 'of the original'").await;
    let database = Database::connect(&copy.database_url, "test", 2).unwrap();
    let worker = Worker::start(database, WorkerSettings::default(), Wake::default());
    copy.until("a heartbeat", "SELECT count(*) FROM outbox_workers").await;
    assert_mentions(&run(&copy, 1, &["restore", "--paused"]), &["A worker is running", "not paused"]);
    worker.stop().await;
}
