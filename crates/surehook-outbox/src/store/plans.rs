//! How the sessions of workers plan. Their statements are few and said all day: each is planned once, for all values, and
//! finds what it needs by keys, and newest versions first: a bitmap would collect all of them.
//!
//! A plan suits the tables as they were when it was made. One that was made while they were empty and vacuumed walks through
//! all of them later, until somebody analyses them. So plans are made again: soon after the session began, later seldom.

use std::time::{Duration, Instant};

use deadpool::managed::{HookError, Metrics};
use futures_util::future::BoxFuture;

use super::connection::ConnectError;
use super::pool::Connection;

type HookResult = Result<(), HookError<ConnectError>>;

/// What a worker's sessions begin with. A transaction whose client has vanished behind somebody who keeps the connection up does not
/// hold its locks for ever.
pub const SETTINGS: &str = "SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off; SET enable_bitmapscan = off; SET jit = off; SET idle_in_transaction_session_timeout = '30s'";

/// The longest that a plan is kept.
const AGAIN_EVERY_S: u64 = 16;

/// For a session that was just opened.
pub(super) fn begin<'a>(connection: &'a mut Connection, _: &Metrics) -> BoxFuture<'a, HookResult> {
    Box::pin(execute(connection, SETTINGS))
}

/// For a session that is taken again.
pub(super) fn renew<'a>(connection: &'a mut Connection, metrics: &Metrics) -> BoxFuture<'a, HookResult> {
    let taken_before = metrics.recycled.map_or(Duration::ZERO, |recycled| recycled.duration_since(metrics.created));
    let now = Instant::now().duration_since(metrics.created);
    Box::pin(async move {
        if are_outgrown(taken_before, now) {
            execute(connection, "DISCARD PLANS").await?;
        }
        Ok(())
    })
}

async fn execute(connection: &Connection, sql: &str) -> HookResult {
    connection.client.batch_execute(sql).await.map_err(|error| HookError::Backend(ConnectError::Rejected(error)))
}

/// Whether plans are due to be made again between two ages of a session: at 1, 2, 4, 8 and 16 seconds, then every 16. A table
/// grows to twice its size meanwhile at most, or by what 16 seconds bring.
pub(super) fn are_outgrown(before: Duration, now: Duration) -> bool {
    let next_s = match before.as_secs() {
        0 => 1,
        seconds if seconds < AGAIN_EVERY_S => (seconds + 1).next_power_of_two(),
        seconds => (seconds / AGAIN_EVERY_S + 1) * AGAIN_EVERY_S,
    };
    now.as_secs() >= next_s
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_are_made_again_soon_at_first_and_seldom_later() {
        let times = |every_ms: u64, until_s: u64| -> Vec<u64> {
            let ages: Vec<u64> = (0..=until_s * 1000 / every_ms).map(|n| n * every_ms).collect();
            let due = ages
                .windows(2)
                .filter(|pair| are_outgrown(Duration::from_millis(pair[0]), Duration::from_millis(pair[1])));
            due.map(|pair| pair[1] / 1000).collect()
        };
        assert_eq!(times(10, 70), [1, 2, 4, 8, 16, 32, 48, 64]);
        assert_eq!(times(500, 40), [1, 2, 4, 8, 16, 32]);
        assert_eq!(times(10_000, 60), [10, 20, 40, 50], "one that is seldom taken has missed none");
    }
}
