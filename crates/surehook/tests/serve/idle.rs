//! Counts the transactions of a server that has nothing to do.

use std::time::Duration;

use surehook_testkit::receiver::Receiver;
use surehook_testkit::try_eventually;

use crate::world::{DEADLINE, World};

const COUNTERS: &str = "
    SELECT (SELECT coalesce(sum(heartbeat), 0)::bigint FROM outbox_workers), xact_commit + xact_rollback
      FROM pg_stat_database WHERE datname = current_database()";
/// The worker's heartbeats are the clock, because they slow down together with the other loops.
const HEARTBEATS_PER_PERIOD: i64 = 6;
/// This is exceeded if the tasks of unused features poll by themselves.
const TRANSACTIONS_PER_HEARTBEAT_MAX: i64 = 8;

/// The start and the health checks add to the count of a period, so the test waits for an undisturbed one.
#[tokio::test]
#[ignore = "long: waits for an undisturbed period"]
async fn an_idle_server_makes_few_transactions() {
    let world = World::new().await;
    let receiver = Receiver::accepting().await;
    let server = world.start_with(&world.database_url, &["serve", "--listen", "127.0.0.1:0"]);
    world.repository(&server, "app");
    world.endpoint("ci", "app", &receiver.url("/"), &[]);
    let statement = world.sql.prepare(COUNTERS).await.unwrap();
    let read = async || {
        let row = world.sql.query_one(&statement, &[]).await.unwrap();
        (row.get::<_, i64>(0), row.get::<_, i64>(1))
    };
    let mut counts = Vec::new();
    let is_quiet = try_eventually(DEADLINE, async || {
        let (first_beat, before) = read().await;
        let mut own = 0;
        loop {
            // A faster poll would blur the count, because PostgreSQL reports transactions up to a second late.
            tokio::time::sleep(Duration::from_millis(500)).await;
            let (beat, after) = read().await;
            own += 1;
            if beat - first_beat >= HEARTBEATS_PER_PERIOD {
                let per_beat = (after - before - own) / (beat - first_beat);
                counts.push(per_beat);
                return (1..=TRANSACTIONS_PER_HEARTBEAT_MAX).contains(&per_beat).then_some(());
            }
        }
    })
    .await;
    assert!(is_quiet.is_some(), "transactions per heartbeat: {counts:?}");
}
