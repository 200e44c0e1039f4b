//! Recognizes a server that will not become ready, and quotes its log.

use std::{
    io::{Read as _, Seek as _, SeekFrom},
    path::Path,
    time::{Duration, Instant},
};

use surehook_core::files::Space;

use super::{EmbeddedError, database::Readiness, layout::Layout};

/// Symptoms that do not last this long may be part of a normal start.
const GRACE: Duration = Duration::from_secs(3);
const LOG_TAIL_BYTES_MAX: u64 = 4000;

/// One wait for the server to become ready.
pub(super) struct Startup {
    began: Instant,
    /// Earlier messages belong to earlier attempts.
    log_offset: u64,
}

impl Startup {
    pub(super) fn begin(layout: &Layout) -> Self {
        Self { began: Instant::now(), log_offset: std::fs::metadata(layout.log()).map_or(0, |log| log.len()) }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Fails if waiting is futile although the postmaster may be running: it rejects connections, its recovery crashes
    /// and restarts, or the disk is full.
    pub(super) fn check(&self, layout: &Layout, readiness: Readiness) -> Result<(), EmbeddedError> {
        let is_futile = self.elapsed() > GRACE
            && match readiness {
                Readiness::Ready | Readiness::ShuttingDown | Readiness::Unresponsive => false,
                Readiness::Rejecting => true,
                Readiness::NotYet => self.log(layout).contains("PANIC:") || full_disk(layout).is_some(),
            };
        if is_futile { Err(self.failure(layout)) } else { Ok(()) }
    }

    /// The end of what the server has logged during this wait.
    pub(super) fn log(&self, layout: &Layout) -> String {
        tail(&layout.log(), self.log_offset).unwrap_or_else(|error| format!("(cannot read the log: {error})"))
    }

    pub(super) fn failure(&self, layout: &Layout) -> EmbeddedError {
        let mut words = self.log(layout);
        if words.is_empty() {
            words = format!("{}\n(this attempt logged nothing)", tail(&layout.log(), 0).unwrap_or_default());
        }
        if let Some(space) = full_disk(layout) {
            words.push_str(&format!("\nThe disk is full: {space}"));
        }
        EmbeddedError::Start { cluster: layout.cluster(), log: layout.log(), words }
    }
}

fn full_disk(layout: &Layout) -> Option<Space> {
    let paths = [layout.cluster(), layout.cluster().join("pg_wal")];
    paths.iter().filter_map(|path| Space::of(path).ok()).find(|space| space.is_full())
}

fn tail(log: &Path, offset: u64) -> std::io::Result<String> {
    let mut file = std::fs::File::open(log)?;
    let length = file.metadata()?.len();
    // A shorter log has been rotated.
    let offset = if offset > length { 0 } else { offset };
    file.seek(SeekFrom::Start(offset.max(length.saturating_sub(LOG_TAIL_BYTES_MAX))))?;
    let mut text = Vec::new();
    file.read_to_end(&mut text)?;
    Ok(String::from_utf8_lossy(&text).trim().to_owned())
}
