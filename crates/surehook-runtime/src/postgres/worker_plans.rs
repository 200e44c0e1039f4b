//! Planner settings for worker connections. Workers repeat a few statements, so each uses a generic plan with index
//! scans that find the newest row version first. A bitmap scan would collect every version.
//!
//! A plan made for empty, vacuumed tables keeps scanning them in full until they are analyzed. Connections therefore
//! check for such tables, often when new and less often later, and discard their plans if one has grown. They do not
//! replan otherwise, because that delays the next event by several milliseconds.
//!
//! Without these settings, PostgreSQL plans every call on a partitioned table, which costs more than running it. A new
//! statement of the worker therefore needs an index and a plan test. Commands, jobs and retention keep the default
//! planner, because they sometimes read whole partitions.

use std::time::{Duration, Instant};

use deadpool::managed::{HookError, Metrics};
use futures_util::future::BoxFuture;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::connection::ConnectError;
use super::pool::Connection;
use crate::statement;

type HookResult = Result<(), HookError<ConnectError>>;

/// The session settings of worker connections. The idle timeout releases the locks of a lost client whose connection a
/// proxy keeps open.
pub const SETTINGS: &str = "SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off; SET enable_bitmapscan = off; SET jit = off; SET idle_in_transaction_session_timeout = '30s'";

statement!(
    /// Applies [`SETTINGS`].
    pub CONFIGURE_WORKER = SETTINGS
);

/// The longest interval between checks.
const PLAN_AGE_MAX_S: u64 = 16;

/// Configures a new connection.
#[expect(clippy::disallowed_methods, reason = "the caller needs the driver's error")]
pub(super) fn begin<'a>(connection: &'a mut Connection, _: &Metrics) -> BoxFuture<'a, HookResult> {
    Box::pin(async { connection.client.batch_execute(CONFIGURE_WORKER.text()).await.map_err(rejected) })
}

/// Discards stale plans when a connection is reused.
pub(super) fn renew<'a>(connection: &'a mut Connection, metrics: &Metrics) -> BoxFuture<'a, HookResult> {
    let taken_before = metrics.recycled.map_or(Duration::ZERO, |recycled| recycled.duration_since(metrics.created));
    let now = Instant::now().duration_since(metrics.created);
    Box::pin(async move {
        if are_stale(taken_before, now) {
            discard_outgrown(&connection.client).await.map_err(rejected)?;
        }
        Ok(())
    })
}

/// Discards the connection's plans if a table has outgrown them.
#[expect(clippy::disallowed_methods, reason = "the caller needs the driver's error")]
pub async fn discard_outgrown(client: &Client) -> Result<(), tokio_postgres::Error> {
    statement!(LIST_GROWN_TABLES = include_str!("sql/worker_plans_grown_tables.sql"));
    let response = client.simple_query(LIST_GROWN_TABLES.text()).await?;
    let mut lists = response.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    if lists.next() != lists.next() {
        statement!(DISCARD_PLANS = "DISCARD PLANS");
        client.batch_execute(DISCARD_PLANS.text()).await?;
    }
    Ok(())
}

fn rejected(error: tokio_postgres::Error) -> HookError<ConnectError> {
    HookError::Backend(ConnectError::Rejected(error))
}

/// Whether a check falls due between two connection ages: at 1, 2, 4, 8 and 16 seconds, then every 16. At a steady
/// rate, a table at most doubles in between, or grows by 16 seconds of rows.
pub fn are_stale(before: Duration, now: Duration) -> bool {
    let next_s = match before.as_secs() {
        0 => 1,
        seconds if seconds < PLAN_AGE_MAX_S => (seconds + 1).next_power_of_two(),
        seconds => (seconds / PLAN_AGE_MAX_S + 1) * PLAN_AGE_MAX_S,
    };
    now.as_secs() >= next_s
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_back_off() {
        let times = |every_ms: u64, until_s: u64| -> Vec<u64> {
            let ages: Vec<u64> = (0..=until_s * 1000 / every_ms).map(|n| n * every_ms).collect();
            let due = ages
                .windows(2)
                .filter(|pair| are_stale(Duration::from_millis(pair[0]), Duration::from_millis(pair[1])));
            due.map(|pair| pair[1] / 1000).collect()
        };
        assert_eq!(times(10, 70), [1, 2, 4, 8, 16, 32, 48, 64]);
        assert_eq!(times(500, 40), [1, 2, 4, 8, 16, 32]);
        assert_eq!(times(10_000, 60), [10, 20, 40, 50], "a rarely used connection still checks");
    }
}
