//! Nothing is sent from a copy of a database until an operator has decided that it replaces the original.

use surehook_outbox::store::installation::migrate::OUTBOX;
use surehook_outbox::{Error, Outbox, Wake, Worker, WorkerSettings};
use surehook_runtime::Database;
use surehook_runtime::migrate::migrate;
use surehook_testkit::postgres::{self, Cluster, Settings};
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually};

use super::copies::{copy_of, refresh, until_logged};
use super::{empty_world, execute, run, subscribe};
use crate::databases::assert_mentions;
use crate::world::{NEVER, Running, SECRET, World, payloads};

const PUBLISH: &str = "SELECT outbox_publish('T', 'a', '1')";
const UNCLAIMED_LANES: &str = "SELECT count(*) FROM outbox_lanes WHERE ready_at IS NOT NULL AND owner IS NULL";

async fn switch_to(world: &mut World, url: String) {
    world.sql = postgres::connect(&url).await;
    world.database_url = url;
}

/// Writes a configuration with these keys in `[watchdog]`, and returns its option.
fn watchdog_option(world: &World, keys: &str) -> String {
    let path = world.data().join("watchdog.toml");
    std::fs::write(&path, format!("[watchdog]\nevery_s = 1\n{keys}")).unwrap();
    format!("--config={}", path.display())
}

fn destination(receiver: &Receiver) -> String {
    format!("url = '{}'\nsecret = '{SECRET}'\nallow_private = true", receiver.url("/"))
}

fn start_worker(world: &World, config: &str) -> Running {
    world.start_with(&world.database_url, &["worker", "--listen=127.0.0.1:0", config])
}

fn start_plain_worker(world: &World) -> Worker {
    Worker::start(
        Database::connect(&world.database_url, "test", 4).unwrap(),
        WorkerSettings::default(),
        Wake::default(),
    )
}

async fn assert_refused(world: &World) {
    let pager = Receiver::accepting().await;
    let config = watchdog_option(world, &destination(&pager));
    for service in ["serve", "worker"] {
        let error = run(world, 1, &[service, "--listen=127.0.0.1:0", &config]);
        assert_mentions(&error, &["is a copy", "restore --resume", "restore --paused"]);
    }
    assert!(pager.requests().is_empty());
    assert_refused_by_library(world).await;
}

async fn assert_refused_by_library(world: &World) {
    let outbox = Outbox::builder(&world.database_url).connect().await.unwrap();
    let error = outbox.worker().start().await.unwrap_err();
    assert!(matches!(error, Error::DatabaseIsCopy), "{error}");
    assert_mentions(&error.to_string(), &["restore --resume", "restore --paused", "outbox_accept_copy()"]);
}

#[tokio::test]
async fn a_loaded_dump_sends_only_after_a_resume() {
    let original = World::new().await;
    let receiver = subscribe(&original).await;
    let copy = copy_of(&original, None, &[]).await;
    execute(&copy, PUBLISH).await;
    assert_refused(&copy).await;
    let doctor = copy.command(&copy.database_url, &["doctor"]).output().unwrap();
    assert_mentions(&String::from_utf8_lossy(&doctor.stdout), &["this database is a copy"]);

    let worker = start_plain_worker(&copy);
    copy.until("the fan-out", UNCLAIMED_LANES).await;
    assert_eq!((copy.count("SELECT count(*) FROM outbox_workers").await, receiver.requests().len()), (0, 0));
    assert_eq!(copy.json(&["restore", "--resume"])["was_paused"], false);
    assert_eq!(payloads(&receiver.wait_for(1).await), [1]);
    worker.stop().await;
    drop(copy.worker());
}

#[tokio::test]
async fn a_restored_backup_is_refused() {
    let original = World::new().await;
    let backup = original.data().join("backup").display().to_string();
    original.run(&["backup", &backup]);
    let copy = empty_world(None).await;
    assert_mentions(&copy.run(&["restore", &backup]), &["restore --resume", "restore --paused"]);
    assert_refused(&copy).await;
}

#[tokio::test]
async fn a_database_from_a_template_is_refused_and_a_renamed_one_is_not() {
    let cluster = Cluster::start(Settings::default()).await;
    let admin = postgres::connect(&cluster.url("postgres")).await;
    let mut world = World::new().await;
    admin.batch_execute("CREATE DATABASE production").await.unwrap();
    world.database_url = cluster.url("production");
    run(&world, 0, &["migrate"]);
    for statement in ["CREATE DATABASE staging TEMPLATE production", "ALTER DATABASE production RENAME TO renamed"] {
        admin.batch_execute(statement).await.unwrap();
    }
    switch_to(&mut world, cluster.url("staging")).await;
    assert_refused(&world).await;
    switch_to(&mut world, cluster.url("renamed")).await;
    drop(world.worker());
}

#[tokio::test]
async fn a_copy_with_the_oids_of_its_original_is_refused() {
    const OIDS: &str = "SELECT 'outbox_lanes'::regclass::oid::bigint";
    let mut world = World::new().await;
    let (first, second) = tokio::join!(Cluster::start(Settings::default()), Cluster::start(Settings::default()));
    postgres::load(&first.url("postgres"), &postgres::dump(&world.database_url, &[]));
    switch_to(&mut world, first.url("postgres")).await;
    run(&world, 0, &["restore", "--resume"]);
    let original_oid = world.count(OIDS).await;

    postgres::load(&second.url("postgres"), &postgres::dump(&world.database_url, &[]));
    switch_to(&mut world, second.url("postgres")).await;
    assert_eq!(world.count(OIDS).await, original_oid);
    assert_refused_by_library(&world).await;
}

#[tokio::test]
async fn a_promoted_standby_is_no_copy() {
    let primary = Cluster::start(Settings::default()).await;
    let mut world = World::new().await;
    switch_to(&mut world, primary.url("postgres")).await;
    run(&world, 0, &["migrate"]);
    let receiver = subscribe(&world).await;
    let standby = primary.replica().await;
    execute(&world, PUBLISH).await;
    primary.kill().await;
    standby.promote().await;

    switch_to(&mut world, standby.url("postgres")).await;
    // The control file has the new timeline only after a checkpoint.
    execute(&world, "CHECKPOINT").await;
    let _worker = world.worker();
    assert_eq!(payloads(&receiver.wait_for(1).await), [1]);
    until_logged(&world, "has failed over", 1).await;
}

#[tokio::test]
async fn an_upgraded_outbox_is_refused_only_if_it_is_a_copy_that_was_not_accepted() {
    let migrate_to = async |world: &World, count: usize| {
        let database = Database::connect(&world.database_url, "test", 1).unwrap();
        migrate(&database, "outbox", &OUTBOX[..count]).await.unwrap();
        database.close().await;
    };
    let original = empty_world(None).await;
    migrate_to(&original, OUTBOX.iter().take_while(|migration| migration.name != "m0235_copies").count()).await;
    let copy = copy_of(&original, None, &[]).await;
    migrate_to(&original, OUTBOX.len()).await;
    migrate_to(&copy, OUTBOX.len()).await;

    assert_refused_by_library(&copy).await;
    execute(&copy, "SELECT outbox_accept_copy()").await;
    for world in [original, copy] {
        let outbox = Outbox::builder(&world.database_url).connect().await.unwrap();
        let worker = outbox.worker().start().await.unwrap();
        world.until("a heartbeat", "SELECT count(*) FROM outbox_workers").await;
        worker.stop().await;
    }
}

/// The library upgrades only the outbox, and not the tables that a command once added.
#[tokio::test]
async fn a_library_worker_starts_beside_the_server_tables_of_an_early_release() {
    let world = World::new().await;
    let receiver = subscribe(&world).await;
    execute(&world, "ALTER TABLE surehook_installation DROP pause_id, DROP resumed_at, DROP created_at").await;
    execute(&world, PUBLISH).await;

    let outbox = Outbox::builder(&world.database_url).connect().await.unwrap();
    let worker = outbox.worker().start().await.unwrap();
    assert_eq!(payloads(&receiver.wait_for(1).await), [1]);
    worker.stop().await;
}

/// A pooler can switch a connection to a replica, which has the worker's row.
#[tokio::test]
async fn a_worker_notices_a_copy_on_an_open_connection() {
    let world = World::new().await;
    let receiver = subscribe(&world).await;
    let worker = start_plain_worker(&world);
    world.until("a heartbeat", "SELECT count(*) FROM outbox_workers WHERE heartbeat > 1").await;
    execute(&world, "UPDATE outbox_identity SET home = home || jsonb_build_object('database', 0)").await;
    world.until("the worker's halt", "SELECT (count(*) = 0)::integer::bigint FROM outbox_workers").await;
    execute(&world, PUBLISH).await;
    world.until("the fan-out", UNCLAIMED_LANES).await;
    assert!(receiver.requests().is_empty());
    worker.stop().await;
}

#[tokio::test]
async fn a_process_that_is_switched_to_a_copy_of_its_database_stops_sending_and_pages() {
    let mut world = empty_world(Some("hooks")).await;
    // The watchdog must not take the load of the dump for an outage.
    world.enable_loop_control();
    world.set_loop_interval("watchdog", NEVER);
    let receiver = subscribe(&world).await;
    let pager = Receiver::accepting().await;
    world.run(&["endpoint", "add", "pager", "--alerts", "--allow-private", "--url", &pager.url("/")]);
    let _worker = start_worker(&world, &watchdog_option(&world, "database_unavailable_s = 2"));
    world.run_loop("watchdog").await;
    refresh(&world, &postgres::dump(&world.database_url, &[])).await;
    until_logged(&world, "the database is a copy", 1).await;
    execute(&world, "SELECT hooks.outbox_publish('T', 'a', '1')").await;

    let until_paged = async |state: &str| {
        let is_awaited = |page: &serde_json::Value| page["kind"] == "database_away" && page["state"] == state;
        let check = async || {
            world.run_loop("watchdog").await;
            payloads(&pager.requests()).into_iter().find(is_awaited)
        };
        eventually(DEADLINE, check).await
    };
    assert_mentions(&until_paged("open").await.to_string(), &["is now a copy", "restore --resume"]);
    assert!(receiver.requests().is_empty());

    world.run(&["restore", "--resume"]);
    assert_eq!(payloads(&receiver.wait_for(1).await), [1]);
    until_paged("resolved").await;
}

#[tokio::test]
async fn a_refresh_of_staging_pages_nobody() {
    let production = empty_world(Some("hooks")).await;
    let pager = Receiver::accepting().await;
    production.run(&["endpoint", "add", "pager", "--alerts", "--allow-private", "--url", &pager.url("/")]);
    let dump = postgres::dump(&production.database_url, &[]);
    // Production may also run an earlier release than staging.
    let earlier_dump = format!("{dump}\nALTER TABLE hooks.outbox_identity DROP COLUMN home;");

    for (choice, dump) in [("--paused", &dump), ("--resume", &dump), ("--resume", &earlier_dump)] {
        let staging = copy_of(&production, Some("hooks"), &[]).await;
        staging.run(&["restore", choice]);
        let worker = start_worker(&staging, &watchdog_option(&staging, &destination(&pager)));
        refresh(&staging, dump).await;
        until_logged(&staging, "the database was replaced", 1).await;
        // A paused process has no watchdog, and a sending one now stops it.
        if choice == "--resume" {
            let is_stopped = async || worker.get("/readyz").await == (503, "stopping\n".into());
            eventually(DEADLINE, async || is_stopped().await.then_some(())).await;
        }
        assert!(pager.requests().is_empty(), "{choice}");
    }
}
