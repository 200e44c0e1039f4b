//! The gauges of watched directories.

use super::family::append_gauges;

/// Totals over all watched directories.
pub struct WatchGauges {
    pub repositories: i64,
    pub skipped: i64,
    pub unavailable: i64,
}

impl WatchGauges {
    /// Appends the gauges to a metrics page.
    pub fn append_to(&self, page: Vec<u8>) -> Result<Vec<u8>, prometheus::Error> {
        let gauges = [
            ("surehook_watched_repositories", "Repositories in watched directories.", self.repositories),
            ("surehook_watch_skipped_paths", "Paths in watched directories that cannot be watched.", self.skipped),
            ("surehook_watches_unavailable", "Watched directories with an unavailable volume.", self.unavailable),
        ];
        append_gauges(page, &gauges)
    }
}
