//! Releases orphaned claims: lanes that this worker owns in the database but has no task for.
//!
//! They arise when the response to a claim is lost, or a producer drops its handover. Releasing them counts no attempt
//! or crash.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::Shared;
use crate::store::{DatabaseError, Session, workers};

/// How long such a claim may still commit. Broken connections end quickly, and statements are short.
const LASTS: Duration = Duration::from_secs(15);
/// The interval between scans.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The lanes that may be orphaned, and until when to scan for them.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    open: Mutex<Open>,
    /// Held by the fan-out loop from the start of a statement that may claim lanes until they are registered as held.
    pub(super) claiming: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Open {
    /// Until this time, all lanes are scanned.
    everywhere: Option<Instant>,
    lanes: HashMap<i64, Instant>,
    looked_at: Option<Instant>,
}

impl Doubts {
    /// Any lane may have been claimed.
    pub(super) fn everywhere(&self) {
        self.with(|open| open.everywhere = Some(Instant::now() + LASTS));
    }

    /// These lanes may have been claimed.
    pub(super) fn about(&self, lanes: impl Iterator<Item = i64>) {
        let until = Instant::now() + LASTS;
        self.with(|open| open.lanes.extend(lanes.map(|lane_id| (lane_id, until))));
    }

    fn with<T>(&self, act: impl FnOnce(&mut Open) -> T) -> T {
        act(&mut self.open.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Open {
    /// Whether to scan all lanes now, and otherwise which ones.
    fn due(&mut self, now: Instant) -> (bool, Vec<i64>) {
        if self.looked_at.is_some_and(|at| now.duration_since(at) < LOOK_EVERY) {
            return (false, Vec::new());
        }
        let due = (self.everywhere.is_some(), self.lanes.keys().copied().collect());
        // Expired entries get this one last scan.
        self.everywhere = self.everywhere.filter(|until| *until > now);
        self.lanes.retain(|_, until| *until > now);
        self.looked_at = Some(now);
        due
    }
}

/// Releases orphaned claims if a scan is due.
pub(super) async fn clear(shared: &Shared, session: &Session) -> Result<(), DatabaseError> {
    let (everywhere, among) = shared.doubts.with(|open| open.due(Instant::now()));
    if !everywhere && among.is_empty() {
        return Ok(());
    }
    let looked = give_back_unknown(shared, session, (!everywhere).then_some(&among)).await;
    // A failed last scan must be repeated.
    let lanes = looked.inspect_err(|_| shared.doubts.everywhere())?;
    if lanes > 0 {
        tracing::info!(lanes, "released orphaned claims");
    }
    Ok(())
}

/// Releases the lanes that this worker owns in the database but does not hold.
pub(super) async fn give_back_unknown(
    shared: &Shared,
    session: &Session,
    among: Option<&[i64]>,
) -> Result<u64, DatabaseError> {
    let mut unknown = workers::named(session, shared.id, among).await?;
    // Checked after the query, because a handover is registered before it commits. In the other order it could commit
    // in between and be released while its task is sending.
    unknown.retain(|(lane_id, epoch)| shared.held.get(*lane_id, *epoch).is_none());
    if unknown.is_empty() {
        return Ok(0);
    }
    drop(shared.doubts.claiming.lock().await);
    unknown.retain(|(lane_id, epoch)| shared.held.get(*lane_id, *epoch).is_none());
    workers::give_back(session, shared.id, &unknown).await
}
