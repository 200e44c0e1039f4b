//! Counts the rows that polls read. The follower runs without a server, whose other loops would add reads as time passes.
#![expect(clippy::disallowed_methods, reason = "tests read the database with SQL")]

use surehook_capture::capture::capturer::Capturer;
use surehook_capture::repository::hosted::Storage;
use surehook_capture::repository::maintenance::Preemption;
use surehook_runtime::supervision::liveness::Liveness;
use surehook_testkit::postgres::{self, Client};
use surehook_testkit::{DEADLINE, eventually};

use super::*;

const REMOTES: i64 = 5_000;
const DUE: i64 = 24;
const POLLS_MAX: usize = 4;

/// Adds remotes whose polls fail. All but [`DUE`] of them are paused.
async fn add_remotes(sql: &Client) {
    let statements = format!(
        "WITH added AS (
             INSERT INTO repositories (repository_id, name, storage_id, path, origin, state)
             SELECT gen_random_uuid(), 'app-' || n, storage_id, ('app-' || n || '.git')::bytea, 'hosted', 'active'
               FROM storages, generate_series(1, {REMOTES}) AS n RETURNING repository_id, name)
         INSERT INTO remotes (repository_id, url, allow_private, interval_s, paused)
         SELECT repository_id, 'file:///nonexistent/' || name, false, 3600, row_number() OVER () > {DUE} FROM added;
         ANALYZE repositories, remotes"
    );
    sql.batch_execute(&statements).await.unwrap();
}

async fn count(sql: &Client, query: &str) -> i64 {
    sql.query_one(query, &[]).await.unwrap().get(0)
}

/// How often all remotes were read. Waits for the other connections to close, because they report their statistics then.
async fn full_reads(sql: &Client) -> i64 {
    let connections =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'";
    eventually(DEADLINE, async || (count(sql, connections).await == 1).then_some(())).await;
    count(sql, "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'remotes'").await / REMOTES
}

#[tokio::test]
async fn starting_a_poll_does_not_read_all_remotes() {
    let test_database = postgres::empty_database().await;
    let database = Database::connect(test_database.url(), "test", POLLS_MAX).unwrap();
    surehook_store::prepare(&database).await.unwrap();
    let data = surehook_testkit::memory_directory();
    let storage = Storage::open(data.path(), &database).await.unwrap();
    let sql = test_database.client().await;
    add_remotes(&sql).await;
    let capturer = Arc::new(Capturer::of_command(&database, &storage.root));
    let poller = Poller { storage, capturer, preemption: Preemption::default(), alert_after: Duration::MAX };
    let metrics = Metrics::new(Liveness::default()).unwrap();
    let mut follower = Follower::with_poller(poller, database.clone(), &Wake::default(), metrics, POLLS_MAX);

    let progress = LoopProgress::default();
    follower.run_once(&progress).await.unwrap();
    // No tick passes from here on, however slow the machine is.
    follower.list_at += Duration::from_hours(24);
    follower.sharing.check_at = follower.list_at;
    for _ in 0..DUE {
        assert!(!follower.running.tasks.is_empty(), "a due poll was not started");
        follower.wake_up().await;
        follower.run_once(&progress).await.unwrap();
    }
    follower.finish().await;
    database.close().await;

    assert_eq!(full_reads(&sql).await, 1, "only the listing reads all remotes");
    assert_eq!(count(&sql, "SELECT count(*) FROM remotes WHERE failures = 1").await, DUE);
}
