//! Planner settings for worker connections. Workers repeat a few statements, so each uses a generic plan with index
//! scans that find the newest row version first. A bitmap scan would collect every version.
//!
//! A plan made for empty, vacuumed tables keeps scanning them in full until they are analyzed. Plans are therefore
//! discarded periodically: often on a new connection, and less often later.

use std::time::{Duration, Instant};

use deadpool::managed::{HookError, Metrics};
use futures_util::future::BoxFuture;

use super::connection::ConnectError;
use super::pool::Connection;

type HookResult = Result<(), HookError<ConnectError>>;

/// The session settings of worker connections. The idle timeout releases the locks of a lost client whose connection a
/// proxy keeps open.
pub const SETTINGS: &str = "SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off; SET enable_bitmapscan = off; SET jit = off; SET idle_in_transaction_session_timeout = '30s'";

/// The longest that a plan is kept.
const PLAN_AGE_MAX_S: u64 = 16;

/// Configures a new connection.
pub(super) fn begin<'a>(connection: &'a mut Connection, _: &Metrics) -> BoxFuture<'a, HookResult> {
    Box::pin(execute(connection, SETTINGS))
}

/// Discards stale plans when a connection is reused.
pub(super) fn renew<'a>(connection: &'a mut Connection, metrics: &Metrics) -> BoxFuture<'a, HookResult> {
    let taken_before = metrics.recycled.map_or(Duration::ZERO, |recycled| recycled.duration_since(metrics.created));
    let now = Instant::now().duration_since(metrics.created);
    Box::pin(async move {
        if are_stale(taken_before, now) {
            execute(connection, "DISCARD PLANS").await?;
        }
        Ok(())
    })
}

async fn execute(connection: &Connection, sql: &str) -> HookResult {
    connection.client.batch_execute(sql).await.map_err(|error| HookError::Backend(ConnectError::Rejected(error)))
}

/// Whether replanning falls due between two connection ages: at 1, 2, 4, 8 and 16 seconds, then every 16. At a steady
/// rate, a table at most doubles in between, or grows by 16 seconds of rows.
pub(super) fn are_stale(before: Duration, now: Duration) -> bool {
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
    fn replanning_backs_off() {
        let times = |every_ms: u64, until_s: u64| -> Vec<u64> {
            let ages: Vec<u64> = (0..=until_s * 1000 / every_ms).map(|n| n * every_ms).collect();
            let due = ages
                .windows(2)
                .filter(|pair| are_stale(Duration::from_millis(pair[0]), Duration::from_millis(pair[1])));
            due.map(|pair| pair[1] / 1000).collect()
        };
        assert_eq!(times(10, 70), [1, 2, 4, 8, 16, 32, 48, 64]);
        assert_eq!(times(500, 40), [1, 2, 4, 8, 16, 32]);
        assert_eq!(times(10_000, 60), [10, 20, 40, 50], "a rarely used connection still replans");
    }
}
