//! Polling for a condition, so that tests need no fixed sleeps.

use std::time::{Duration, Instant};

const BETWEEN_LOOKS: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Polls `condition` until it returns a value. Panics after `deadline`.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// use std::time::Duration;
/// let mut polls = 0;
/// let third = surehook_testkit::eventually(Duration::from_secs(5), async || {
///     polls += 1;
///     (polls == 3).then_some(polls)
/// })
/// .await;
/// assert_eq!(third, 3);
/// # });
/// ```
#[track_caller]
pub fn eventually<T, C>(deadline: Duration, condition: C) -> impl Future<Output = T>
where
    C: AsyncFnMut() -> Option<T>,
{
    let caller = std::panic::Location::caller();
    async move {
        match try_eventually(deadline, condition).await {
            Some(found) => found,
            None => panic!("the condition at {caller} did not come true within {deadline:?}"),
        }
    }
}

/// Like [`eventually`], but returns `None` at the deadline. Polls at least once, and cancels a poll that hangs.
pub async fn try_eventually<T>(deadline: Duration, mut condition: impl AsyncFnMut() -> Option<T>) -> Option<T> {
    let end = Instant::now() + deadline;
    loop {
        let started = Instant::now();
        let left = end.saturating_duration_since(started).max(BETWEEN_LOOKS);
        match tokio::time::timeout(left, condition()).await {
            Ok(Some(found)) => return Some(found),
            Err(_) => return None,
            Ok(None) if Instant::now() >= end => return None,
            // An expensive condition is polled less often, so that it leaves the CPU to the work that it waits for.
            Ok(None) => tokio::time::sleep((started.elapsed() * 3).clamp(BETWEEN_LOOKS, PAUSE_MAX)).await,
        }
    }
}

/// The scripted slowness of a server in a test. Not for waiting on anything.
pub(crate) async fn be_slow(for_how_long: Duration) {
    tokio::time::sleep(for_how_long).await;
}
