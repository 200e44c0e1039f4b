//! Distinguishes ref updates from the removal of a watched repository.
//!
//! During a removal, refs disappear or revert to their packed values while the directory is still a valid repository.
//! Git leaves a reflog line or a hook record. A change that has neither waits until files have stopped disappearing.

use std::fs;
use std::path::Path;
use std::time::Duration;

use surehook_git::hooks::records::Records;
use surehook_git::imported::WATCHED_BY_KEY;
use surehook_store::repositories::Origin;

use super::backlog::Backlog;
use super::capturer::CaptureError;
use super::directory;
use super::run::{Confirmed, Run};
use super::snapshot::log_path;
use super::transitions::{Evidence, RefTransition};

/// Short, because it delays every deletion on a server that does not run our hooks.
const QUIET: Duration = Duration::from_millis(400);
/// Applies if a ref still has its reflog, which Git would have extended or deleted.
const QUIET_WITH_REFLOG: Duration = Duration::from_secs(5);

impl Run<'_> {
    /// Fails if the repository's removal caused the updates. `records` were read before and after the refs.
    pub(super) async fn rule_out_removal(&self, backlog: &Backlog, records: [&Records; 2]) -> Result<(), CaptureError> {
        if self.repository.origin == Origin::Hosted || self.confirmed == Confirmed::Yes {
            return Ok(());
        }
        let Some(quiet) = self.quiet_period(unrecorded_changes(backlog, records)).await? else { return Ok(()) };
        let mut previous = self.count_files().await?;
        tracing::info!(repository = %self.repository.name, "refs changed without a record; checking for a removal");
        loop {
            tokio::time::sleep(quiet).await;
            let current = self.count_files().await?;
            if current >= previous {
                return Ok(());
            }
            previous = current;
        }
    }

    /// The time for which no file may disappear before these refs are captured, if they have to wait.
    async fn quiet_period(&self, names: Vec<Vec<u8>>) -> Result<Option<Duration>, CaptureError> {
        if names.is_empty() {
            return Ok(None);
        }
        let id = self.repository.repository_id;
        self.read_as_owner(move |git_dir| {
            let repository = directory::open(git_dir, id).map_err(CaptureError::Unavailable)?;
            let is_watched = repository.config_snapshot().string(WATCHED_BY_KEY).is_some();
            let has_reflog = names.iter().any(|name| log_path(git_dir, name).is_file());
            Ok(is_watched.then_some(if has_reflog { QUIET_WITH_REFLOG } else { QUIET }))
        })
        .await
    }

    /// Fails once the directory is no longer this repository.
    async fn count_files(&self) -> Result<usize, CaptureError> {
        let id = self.repository.repository_id;
        self.read_as_owner(move |git_dir| {
            let count = count_entries(git_dir);
            directory::open(git_dir, id).map(|_| count).map_err(CaptureError::Unavailable)
        })
        .await
    }
}

/// The known refs that changed without a reflog line or a hook record.
fn unrecorded_changes(backlog: &Backlog, records: [&Records; 2]) -> Vec<Vec<u8>> {
    let unrecorded = backlog.updates().filter(|RefTransition { name, transition }| {
        transition.evidence == Evidence::Unexplained
            && !transition.before.is_null()
            && !records.iter().any(|records| records.explains(name, transition.after))
    });
    unrecorded.map(|update| update.name.clone()).collect()
}

fn count_entries(root: &Path) -> usize {
    let mut count = 0;
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            count += 1;
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                directories.push(entry.path());
            }
        }
    }
    count
}
