//! Releases orphaned claims: lanes that this worker owns in the database but has no task for.
//!
//! They arise when the response to a claim is lost, or a handover is dropped. Releasing them counts no attempt or crash.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use surehook_runtime::{DatabaseError, Session};
use uuid::Uuid;

use super::held::Held;
use crate::store::lanes::workers;

/// How long such a claim may still commit. Broken connections end quickly, and statements are short.
const SCAN_FOR: Duration = Duration::from_secs(15);
/// The interval between scans.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The lanes that may be orphaned, and until when to scan for them.
#[derive(Debug, Default)]
pub(super) struct Orphans {
    pending: Mutex<Pending>,
    /// Held by the fan-out loop from the start of a statement that may claim lanes until they are registered as held.
    pub(super) claiming: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Pending {
    /// Until this time, all lanes are scanned.
    scan_all: Option<Instant>,
    lanes: HashMap<i64, Instant>,
    scanned_at: Option<Instant>,
}

impl Orphans {
    /// Any lane may have been claimed.
    pub(super) fn scan_all(&self) {
        self.pending.lock().scan_all = Some(Instant::now() + SCAN_FOR);
    }

    /// These lanes may have been claimed.
    pub(super) fn scan(&self, lanes: impl Iterator<Item = i64>) {
        let until = Instant::now() + SCAN_FOR;
        self.pending.lock().lanes.extend(lanes.map(|lane_id| (lane_id, until)));
    }

    /// Releases orphaned claims if a scan is due. Returns their number.
    pub(super) async fn clear(&self, session: &Session, worker_id: Uuid, held: &Held) -> Result<u64, DatabaseError> {
        let (scan_all, among) = self.pending.lock().due(Instant::now());
        if !scan_all && among.is_empty() {
            return Ok(0);
        }

        let released = self.release_unheld(session, worker_id, held, (!scan_all).then_some(&among)).await;
        // A failed last scan must be repeated.
        released.inspect_err(|_| self.scan_all())
    }

    /// Releases the lanes that this worker owns in the database but does not hold.
    pub(super) async fn release_unheld(
        &self,
        session: &Session,
        worker_id: Uuid,
        held: &Held,
        among: Option<&[i64]>,
    ) -> Result<u64, DatabaseError> {
        let mut unknown = workers::owned_lanes(session, worker_id, among).await?;

        // Checked after the query, because a handover is registered before it commits. In the other order it could commit
        // in between and be released while its task is sending.
        unknown.retain(|(lane_id, epoch)| held.get(*lane_id, *epoch).is_none());
        if unknown.is_empty() {
            return Ok(0);
        }

        // The fan-out loop registers its lanes only after their commit, so wait for its statement and check again.
        drop(self.claiming.lock().await);
        unknown.retain(|(lane_id, epoch)| held.get(*lane_id, *epoch).is_none());
        workers::give_back(session, worker_id, &unknown).await
    }
}

impl Pending {
    /// Whether to scan all lanes now, and otherwise which ones.
    fn due(&mut self, now: Instant) -> (bool, Vec<i64>) {
        if self.scanned_at.is_some_and(|at| now.duration_since(at) < CHECK_EVERY) {
            return (false, Vec::new());
        }
        let due = (self.scan_all.is_some(), self.lanes.keys().copied().collect());
        // Expired entries get this one last scan.
        self.scan_all = self.scan_all.filter(|until| *until > now);
        self.lanes.retain(|_, until| *until > now);
        self.scanned_at = Some(now);
        due
    }
}
