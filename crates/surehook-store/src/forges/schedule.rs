//! The [`Rules`] of scheduled work as SQL, for the queries that decide about many rows at once. Each argument that is
//! a string is an expression.

use surehook_core::model::forges::schedule::{Rules, Work};

/// The regular wait of a small connection, as an interval.
pub fn interval(work: Work, interval_s: &str) -> String {
    let Rules { intervals, interval_min, interval_max, .. } = work.rules();
    let [min_s, max_s] = [interval_min.as_secs(), interval_max.as_secs()];
    format!("(least(greatest({intervals} * {interval_s}, {min_s}), {max_s}) * interval '1 second')")
}

/// An interval that no wait of the work exceeds. A due time beyond it shows that the clock was set back.
pub(crate) fn longest_wait(work: Work, interval_s: &str, repositories: &str, may_have_failed: &str) -> String {
    let Rules { repositories_per_interval, backoff_max, rate_limited_wait_max, .. } = work.rules();
    let mut regular = interval(work, interval_s);
    if let Some(each) = repositories_per_interval {
        regular = format!("{regular} * (1 + {repositories} / {each})");
    }
    let retry_s = backoff_max.max(rate_limited_wait_max).as_secs();
    format!("greatest({regular}, CASE WHEN {may_have_failed} THEN interval '{retry_s} seconds' END)")
}
