//! Polling for a condition, so that tests need no fixed sleeps.

use std::time::{Duration, Instant};

/// The deadline of every wait, which only guards against hangs. It is shorter than the longest request timeout, 120 s,
/// so that a test can rule out a timeout or an expired lease as the cause of an event.
pub const DEADLINE: Duration = Duration::from_secs(100);

/// The changes to the product's `Timings` in every test. A slow machine would exceed the deadline of `doctor`, which then
/// omits findings. No server contacts its `public_url`, which can name a host outside the test.
pub const TIMINGS: &str = "doctor_deadline=60000 public_url_delay=86400000";

const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The longest pause that a long wait alone causes.
const BACKOFF_MAX: Duration = Duration::from_millis(50);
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
    let began = Instant::now();
    let end = began + deadline;
    loop {
        let started = Instant::now();
        let left = end.saturating_duration_since(started).max(PAUSE_MIN);
        match tokio::time::timeout(left, condition()).await {
            Ok(Some(found)) => return Some(found),
            Err(_) => return None,
            Ok(None) if Instant::now() >= end => return None,
            // Expensive conditions and long waits are polled less often, to leave the CPU to the awaited work.
            Ok(None) => {
                let backoff = (began.elapsed() / 20).clamp(PAUSE_MIN, BACKOFF_MAX);
                tokio::time::sleep((started.elapsed() * 3).clamp(backoff, PAUSE_MAX)).await;
            }
        }
    }
}

/// The scripted slowness of a server in a test. Not for waiting on anything.
pub(crate) async fn simulate_delay(for_how_long: Duration) {
    tokio::time::sleep(for_how_long).await;
}
