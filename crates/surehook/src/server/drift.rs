//! Detects drift: ref updates in a hosted repository that no push accounts for. Performs no I/O.
//!
//! A scan can also find the updates of a push that is being captured, is about to be, or failed to be. Each finding is
//! therefore confirmed only at the next scan.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use uuid::Uuid;

/// State shared by pushes and the scan.
#[derive(Clone, Debug, Default)]
pub(super) struct Drift(Arc<Mutex<HashMap<Uuid, Repository>>>);

#[derive(Debug, Default)]
struct Repository {
    /// Captures of pushes in flight.
    capturing: usize,
    /// When the last of them ended.
    ended_at: Option<Instant>,
    /// The last capture failed, so the next scan is expected to find its updates.
    capture_failed: bool,
    finding: Option<Finding>,
}

/// An unconfirmed finding of a scan.
#[derive(Clone, Copy, Debug)]
struct Finding {
    scanned_at: Instant,
    events: usize,
}

/// Guards the capture of a push. Dropping it without calling `done` records a failure.
#[derive(Debug)]
pub(super) struct CaptureGuard {
    drift: Drift,
    repository_id: Uuid,
    is_done: bool,
}

impl Drift {
    /// Records that the capture of a push has started.
    pub(super) fn capturing(&self, repository_id: Uuid) -> CaptureGuard {
        self.0.lock().entry(repository_id).or_default().capturing += 1;
        CaptureGuard { drift: self.clone(), repository_id, is_done: false }
    }

    /// Records that a scan that started at `scanned_at` captured this many events.
    pub(super) fn found(&self, repository_id: Uuid, scanned_at: Instant, events: usize) {
        let mut repositories = self.0.lock();
        let repository = repositories.entry(repository_id).or_default();
        if !std::mem::take(&mut repository.capture_failed) {
            repository.finding = Some(Finding { scanned_at, events });
        }
    }

    /// Returns the previous scan's findings that no push accounts for, as repository and event count.
    /// `current_scan` is the start of a scan whose findings are yet to be recorded. Pushes since then are remembered.
    pub(super) fn confirm(&self, current_scan: Option<Instant>) -> Vec<(Uuid, usize)> {
        let mut confirmed = Vec::new();
        let mut repositories = self.0.lock();
        for (repository_id, repository) in repositories.iter_mut() {
            let Some(finding) = repository.finding.take() else { continue };
            if repository.capturing == 0 && repository.ended_at.is_none_or(|at| at < finding.scanned_at) {
                confirmed.push((*repository_id, finding.events));
            }
        }
        repositories.retain(|_, repository| {
            let is_recent = repository.ended_at.zip(current_scan).is_some_and(|(ended, started)| ended >= started);
            repository.capturing > 0 || repository.capture_failed || is_recent
        });
        confirmed
    }
}

impl CaptureGuard {
    /// Everything that the push moved is recorded.
    pub(super) fn done(mut self) {
        self.is_done = true;
    }
}

impl Drop for CaptureGuard {
    fn drop(&mut self) {
        let mut repositories = self.drift.0.lock();
        let repository = repositories.entry(self.repository_id).or_default();
        repository.capturing = repository.capturing.saturating_sub(1);
        repository.ended_at = Some(Instant::now());
        repository.capture_failed = !self.is_done;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_updates_without_a_push_are_drift() {
        let drift = Drift::default();
        let id = Uuid::nil();
        drift.found(id, Instant::now(), 2);
        assert_eq!(drift.confirm(None), [(id, 2)]);
        assert_eq!(drift.confirm(None), []);

        // The push is captured during the scan, or just after it.
        let push = drift.capturing(id);
        drift.found(id, Instant::now(), 1);
        push.done();
        assert_eq!(drift.confirm(None), []);
        drift.found(id, Instant::now(), 1);
        drift.capturing(id).done();
        assert_eq!(drift.confirm(None), []);

        // A failed capture accounts for one finding.
        drop(drift.capturing(id));
        assert_eq!(drift.confirm(None), []);
        drift.found(id, Instant::now(), 1);
        assert_eq!(drift.confirm(None), []);
        drift.found(id, Instant::now(), 1);
        assert_eq!(drift.confirm(None), [(id, 1)]);

        // A push that finished before the scan accounts for nothing.
        drift.capturing(id).done();
        drift.found(id, Instant::now(), 1);
        assert_eq!(drift.confirm(None), [(id, 1)]);
    }

    #[test]
    fn a_push_that_ends_during_the_scan_accounts_for_its_finding() {
        let drift = Drift::default();
        let id = Uuid::nil();
        let scanned_at = Instant::now();
        drift.capturing(id).done();
        // A scan confirms earlier findings before it records its own.
        assert_eq!(drift.confirm(Some(scanned_at)), []);
        drift.found(id, scanned_at, 1);
        let next_scan = Instant::now() + std::time::Duration::from_secs(1);
        assert_eq!(drift.confirm(Some(next_scan)), []);
        assert!(drift.0.lock().is_empty());
    }
}
