//! Compares a mirror with what the database has recorded. Only a fetch may be the cause of an event.

use std::collections::BTreeSet;
use std::path::Path;

use surehook_core::model::repositories::cursor::HighWater;
use surehook_git::remote::{FETCHER_EMAIL, RefValues};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::forges::reports::audit;
use surehook_store::repositories::{Repository, cursors};

use crate::capture::copies::{self, Cursors};
use crate::capture::transitions::{Evidence, Transition};
use crate::capture::{directory, snapshot};

/// How a mirror relates to the recorded events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Captured,
    /// It has fetched updates that are not captured yet.
    Ahead,
    /// It is missing, damaged or outdated, or something else has changed it.
    Unusable,
}

/// What the database knows of a mirror.
pub(super) struct Recorded {
    repository: Repository,
    cursors: Cursors,
    /// A poll has deleted these refs because of a report, or was about to.
    reported_deletions: BTreeSet<Vec<u8>>,
}

impl Recorded {
    /// Reads the cursors, which may be newer than `repository`.
    pub(super) async fn read(database: &Database, repository: &Repository) -> Result<Self, DatabaseError> {
        let session = database.session().await?;
        let rows = cursors::read_refs(&session, repository.repository_id).await?;
        let reported_deletions = audit::assigned_deletions(&session, repository.repository_id).await?;
        let cursors = rows.into_iter().map(|(name, row)| (name, row.cursor)).collect();
        Ok(Self { repository: repository.clone(), cursors, reported_deletions })
    }

    pub(super) fn committed(&self) -> HighWater {
        HighWater { sequence: self.repository.last_sequence, epoch: self.repository.sequence_epoch }
    }

    /// The refs as receivers know them.
    pub(super) fn values(&self) -> RefValues {
        let existing = self.cursors.iter().filter(|(_, cursor)| !cursor.value.is_null());
        existing.map(|(name, cursor)| (name.clone(), cursor.value)).collect()
    }

    /// Whether the directory is this repository, and has seen every event. Blocking.
    pub(super) fn is_current(&self, path: &Path) -> bool {
        directory::open(path, self.repository.repository_id).is_ok() && copies::is_current(path, self.committed())
    }

    /// Examines a locked mirror. Blocking.
    pub(super) fn condition_of(&self, path: &Path) -> Condition {
        let Ok(objects) = directory::open(path, self.repository.repository_id) else { return Condition::Unusable };
        let found = snapshot::scan(path, self.repository.hash_kind(), &self.cursors, &BTreeSet::new());
        let is_intact = found.unreadable.is_none()
            && found.unknown.is_empty()
            && self.values().values().all(|id| objects.has_object(id).unwrap_or(false));
        // After the database went back in time, the mark proves that so many updates were real and were already sent.
        // Capturing them from the mirror gives them the same ids.
        let lost_events = directory::read_high_water(path).map_or(0, |mark| mark.sequence - self.committed().sequence);
        let updates = || found.chains.values().flatten();
        let is_repeated =
            found.disappearance.is_none() && usize::try_from(lost_events).is_ok_and(|lost| updates().count() <= lost);
        let is_by_poll = |(name, chain): (&Vec<u8>, &Vec<Transition>)| {
            let is_reported = self.reported_deletions.contains(name);
            chain.iter().all(|update| is_fetched(update) || (is_reported && update.after.is_null()))
        };
        let is_fetched = is_repeated || found.chains.iter().all(is_by_poll);
        if !(is_intact && is_fetched && copies::is_current(path, self.committed())) {
            Condition::Unusable
        } else if found.chains.is_empty() && found.moved.is_empty() {
            Condition::Captured
        } else {
            Condition::Ahead
        }
    }
}

/// A deletion leaves no reflog, so one that was not captured at once looks like damage.
fn is_fetched(update: &Transition) -> bool {
    update.evidence == Evidence::Exact
        && update.identity.as_ref().is_some_and(|identity| identity.email == FETCHER_EMAIL.as_bytes())
}
