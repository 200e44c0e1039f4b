//! Records since when each running capture has committed nothing. Every kind of repository is captured through here,
//! so this is the age of the oldest update that waits, whatever blocks it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use uuid::Uuid;

/// The running captures of a process. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct CaptureWaits(Arc<Mutex<Waits>>);

#[derive(Debug, Default)]
struct Waits {
    /// The repository of each [`CaptureWait`], and its start or latest commit.
    running: BTreeMap<u64, (Uuid, Instant)>,
    next_key: u64,
    failed_at: Option<Instant>,
}

/// Counts as a running capture until it is dropped.
pub struct CaptureWait {
    waits: CaptureWaits,
    key: u64,
}

impl CaptureWaits {
    pub fn begin(&self, repository_id: Uuid) -> CaptureWait {
        let mut waits = self.0.lock();
        let key = waits.next_key;
        waits.next_key += 1;
        waits.running.insert(key, (repository_id, Instant::now()));
        CaptureWait { waits: self.clone(), key }
    }

    /// For each repository that is being captured, the time since which that has not advanced.
    pub fn running(&self) -> HashMap<Uuid, Instant> {
        let mut oldest = HashMap::new();
        for (id, since) in self.0.lock().running.values() {
            let known = oldest.entry(*id).or_insert(*since);
            *known = Instant::min(*known, *since);
        }
        oldest
    }

    /// When a capture first left updates behind because of an error, since the latest scan began.
    pub fn failed_at(&self) -> Option<Instant> {
        self.0.lock().failed_at
    }

    /// A scan retries every failed capture.
    pub fn note_scan(&self) {
        self.0.lock().failed_at = None;
    }

    pub(super) fn note_failure(&self) {
        self.0.lock().failed_at.get_or_insert_with(Instant::now);
    }

    pub(super) fn note_progress(&self, repository_id: Uuid) {
        for (_, since) in self.0.lock().running.values_mut().filter(|(id, _)| *id == repository_id) {
            *since = Instant::now();
        }
    }
}

impl Drop for CaptureWait {
    fn drop(&mut self) {
        self.waits.0.lock().running.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_with_a_commit_but_not_with_other_work_on_the_repository() {
        let waits = CaptureWaits::default();
        let id = Uuid::from_u128(1);
        let blocked = waits.begin(id);
        let since = waits.running()[&id];
        drop(waits.begin(id));
        waits.note_progress(Uuid::from_u128(2));
        assert_eq!(waits.running(), [(id, since)].into());

        let committed_at = Instant::now();
        waits.note_progress(id);
        assert!(waits.running()[&id] >= committed_at);
        drop(blocked);
        assert!(waits.running().is_empty());
    }
}
