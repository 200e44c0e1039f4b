//! The metrics of followed repositories.

use super::family::append_gauges;

/// Totals over all followed repositories.
pub struct RemoteGauges {
    pub followed: i64,
    pub paused: i64,
    pub failing: i64,
    /// How long the oldest due poll is overdue.
    pub lag_s: i64,
}

impl RemoteGauges {
    /// Appends the gauges to a metrics page.
    pub fn append_to(&self, page: Vec<u8>) -> Result<Vec<u8>, prometheus::Error> {
        let gauges = [
            ("surehook_followed_repositories", "Followed repositories.", self.followed),
            ("surehook_remotes_paused", "Followed repositories that are paused.", self.paused),
            ("surehook_remotes_failing", "Followed repositories whose last poll failed.", self.failing),
            ("surehook_remote_poll_lag_seconds", "How long the oldest due poll is overdue.", self.lag_s),
        ];
        append_gauges(page, &gauges)
    }
}

/// The `result` label of a poll.
#[derive(Clone, Copy, Debug, strum::AsRefStr, strum::VariantNames)]
#[strum(serialize_all = "lowercase")]
pub enum PollResult {
    Unchanged,
    Changed,
    Failed,
}
