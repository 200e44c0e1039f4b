//! The task that captures each repository after a restore, and only then lets its pushes be sent.

use std::sync::Arc;
use std::time::Duration;

use surehook_capture::capture::capturer::{CaptureError, Captured};
use surehook_runtime::DatabaseError;
use surehook_runtime::error::error_chain;
use surehook_runtime::postgres::conditions::Condition;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, PeriodicTask, TaskSpec};
use surehook_store::conditions::AWAITS_RECAPTURE;
use surehook_store::repositories::{self, recapture};
use uuid::Uuid;

use super::context::{RETRY_AFTER, StorageContext};

const EVERY: Duration = Duration::from_secs(1);
/// After a failed or unsettled capture. The scan reports that, and a delivery that stays parked alerts too.
const AFTER_FAILURE: Duration = Duration::from_secs(10);

pub(super) struct Recapture {
    pub(super) context: Arc<StorageContext>,
}

impl Recapture {
    /// Returns whether the capture ends the wait.
    async fn capture(&self, repository_id: Uuid) -> Result<bool, DatabaseError> {
        let StorageContext { database, storage, disks, capturer, .. } = &*self.context;
        let Some(repository) = repositories::find_by_id(database, repository_id).await? else { return Ok(false) };
        if storage.check().is_err() || disks.is_hung(&repository.git_dir(&storage.root)) {
            return Ok(false);
        }

        let outcome = capturer.capture(repository_id).await;
        if let Err(error) = &outcome {
            let error = error_chain(error);
            tracing::warn!(repository = repository.name, error, "its webhooks wait for a capture after the restore");
        }
        Ok(ends_wait(&outcome))
    }
}

/// The next capture finds the newest push of an unsettled ref. One that is unreadable or set aside needs an operator and
/// has its own alert, so it does not hold back the others.
fn ends_wait(outcome: &Result<Captured, CaptureError>) -> bool {
    matches!(outcome, Ok(Captured { unsettled: 0, .. }))
}

impl PeriodicTask for Recapture {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "recovery",
            retry_after: RETRY_AFTER,
            ..TaskSpec::new("recapture", EVERY, "cannot resume sending after the restore")
        }
    }

    async fn run_once(&mut self, progress: &LoopProgress) -> Result<NextRun, DatabaseError> {
        let mut next = NextRun::AfterInterval;
        for awaited in recapture::list(&self.context.database, self.context.storage.storage_id).await? {
            let repository_id = awaited.repository_id;
            if awaited.needs_capture && !self.capture(repository_id).await? {
                next = NextRun::After(AFTER_FAILURE);
                continue;
            }

            let letters = recapture::finish(&self.context.database, repository_id).await?;
            self.context.wake.wake();
            progress.mark_busy();
            if letters > 0 {
                tracing::info!(%repository_id, letters, "outdated pushes became dead letters after the restore");
            }
        }
        Ok(next)
    }

    fn precondition(&self) -> Option<Condition> {
        Some(Condition::new(&self.context.database, &AWAITS_RECAPTURE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_lasts_while_another_capture_can_find_more() {
        assert!(!ends_wait(&Ok(Captured { events: 3, unsettled: 1, ..Captured::default() })));
        assert!(!ends_wait(&Err(CaptureError::Broken("cancelled".into()))));
        assert!(ends_wait(&Ok(Captured { set_aside: 1, unknown: vec!["refs/heads/x".into()], ..Captured::default() })));
    }
}
