//! Uses the records that hooks write in an imported repository: loads them, saves the forge's identity, and expires them.

use std::sync::Arc;
use std::time::Duration;

use surehook_core::config::urls;
use surehook_core::files::if_exists;
use surehook_core::model::repositories::unproven::UNPROVEN_REFS_MAX;
use surehook_git::hooks::records::Records;
use surehook_runtime::Sql;
use surehook_store::repositories::{Origin, identity};

use super::capturer::CaptureError;
use super::run::Run;

const POLL_EVERY: Duration = Duration::from_millis(100);
/// Bounds the wait for single commands that are still running.
const COMMAND_POLLS_MAX: usize = 50;
/// Enough for a script that pauses after each ref to exceed [`UNPROVEN_REFS_MAX`].
const POLLS_MAX: usize = 200;

impl Run<'_> {
    /// Waits while commands other than a push have just created a few refs. They may be the first of many, which are held.
    pub(super) async fn await_unpushed_creations(&self) -> Result<(), CaptureError> {
        let mut records = Arc::clone(&self.push_records.lock().hook_records);
        for poll in 0..POLLS_MAX {
            let is_running = poll < COMMAND_POLLS_MAX
                && records.recent_creations.iter().any(|count| (1..=UNPROVEN_REFS_MAX).contains(count));
            if !is_running && !records.may_begin_bulk(UNPROVEN_REFS_MAX) {
                break;
            }
            tokio::time::sleep(POLL_EVERY).await;
            records = self.read_hook_records().await?;
        }
        Ok(())
    }

    /// Reads the records once running pushes have confirmed their deletions. In Forgejo, that follows the deletion itself.
    pub(super) async fn await_recorded_deletions(&self) -> Result<Arc<Records>, CaptureError> {
        let mut records = self.read_hook_records().await?;
        for _ in 0..POLLS_MAX {
            if !records.may_be_deleting() {
                break;
            }
            tokio::time::sleep(POLL_EVERY).await;
            records = self.read_hook_records().await?;
        }
        Ok(records)
    }

    /// Reads the records, and keeps them for the commit phase.
    pub(super) async fn read_hook_records(&self) -> Result<Arc<Records>, CaptureError> {
        if self.repository.origin == Origin::Hosted {
            return Ok(Arc::default());
        }
        let records = Arc::new(self.read_as_owner(|git_dir| Ok(Records::read(git_dir))).await?);
        self.push_records.lock().hook_records = Arc::clone(&records);
        Ok(records)
    }

    /// Saves the URL and id that the records report. Call it before locking the repository's row, which also reads its
    /// identity.
    pub(super) async fn detect_forge(
        &self,
        records: &Records,
        transaction: Option<&impl Sql>,
    ) -> Result<(), CaptureError> {
        let Some(record) = records.forge(&self.git_dir) else { return Ok(()) };
        let url = urls::public_url(&record.url).ok().filter(|url| !url.is_empty());
        let detected = identity::Detected { url: url.as_deref(), path: &record.path, forge_id: record.forge_id };
        match transaction {
            Some(transaction) => detected.save(transaction, &self.repository).await?,
            None => detected.save(&self.capturer.database.session().await?, &self.repository).await?,
        }
        Ok(())
    }

    /// Deletes the expired files among records that were read before a complete capture.
    pub(super) async fn expire_hook_records(&self, records: Arc<Records>) -> Result<(), CaptureError> {
        if records.expired.is_empty() {
            return Ok(());
        }
        self.read_as_owner(move |_| {
            // The next capture retries. Records that remain would hide newer ones once they reach their size limit.
            let results = records.expired.iter().map(|path| (path, if_exists(std::fs::remove_file(path))));
            if let Some((path, Err(error))) = results.filter(|(_, removed)| removed.is_err()).reduce(|first, _| first) {
                tracing::warn!(path = %path.display(), %error, "cannot delete an expired hook record");
            }
            Ok(())
        })
        .await
    }
}
