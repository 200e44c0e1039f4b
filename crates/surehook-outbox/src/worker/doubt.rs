//! Doubt: a claim whose answer was lost, or a producer that ended without a word, may have left lanes that bear this worker's
//! name and that nobody works on. For a while they are looked for, and given back uncharged. Touches nothing that is held.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::Shared;
use crate::store::{DatabaseError, Session, workers};

/// How long such a claim may still take effect; a session that was cut ends soon, and statements are short.
const LASTS: Duration = Duration::from_secs(15);
/// How often is looked for its lanes.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What is in doubt, and until when.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    open: Mutex<Open>,
    /// Held by the fan-out loop from the start of a statement that may claim lanes until they are registered as held.
    pub(super) claiming: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Open {
    /// Any lane may be concerned.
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
    /// Whether to look everywhere now, and if not, among which lanes.
    fn due(&mut self, now: Instant) -> (bool, Vec<i64>) {
        if self.looked_at.is_some_and(|at| now.duration_since(at) < LOOK_EVERY) {
            return (false, Vec::new());
        }
        let due = (self.everywhere.is_some(), self.lanes.keys().copied().collect());
        // What is over by now is looked for this once more.
        self.everywhere = self.everywhere.filter(|until| *until > now);
        self.lanes.retain(|_, until| *until > now);
        self.looked_at = Some(now);
        due
    }
}

/// Looks where it is time to.
pub(super) async fn clear(shared: &Shared, session: &Session) -> Result<(), DatabaseError> {
    let (everywhere, among) = shared.doubts.with(|open| open.due(Instant::now()));
    if !everywhere && among.is_empty() {
        return Ok(());
    }
    let looked = give_back_unknown(shared, session, (!everywhere).then_some(&among)).await;
    // What was to be looked for the last time is not forgotten because the database went away.
    let lanes = looked.inspect_err(|_| shared.doubts.everywhere())?;
    if lanes > 0 {
        tracing::info!(lanes, "gave back what was claimed for this worker without its knowing");
    }
    Ok(())
}

/// Gives back what bears this worker's name and is not held.
pub(super) async fn give_back_unknown(
    shared: &Shared,
    session: &Session,
    among: Option<&[i64]>,
) -> Result<u64, DatabaseError> {
    let mut unknown = workers::named(session, shared.id, among).await?;
    // Only now: what a producer hands over meanwhile is held before its claim is committed. The other way round it could be
    // committed in between, and would be taken from the task that sends it.
    unknown.retain(|(lane_id, epoch)| shared.held.get(*lane_id, *epoch).is_none());
    if unknown.is_empty() {
        return Ok(0);
    }
    drop(shared.doubts.claiming.lock().await);
    unknown.retain(|(lane_id, epoch)| shared.held.get(*lane_id, *epoch).is_none());
    workers::give_back(session, shared.id, &unknown).await
}
