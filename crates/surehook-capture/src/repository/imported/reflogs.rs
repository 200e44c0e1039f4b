//! Switches an imported or watched repository between reflogs and hooks, when its permissions or hooks have changed.

use std::path::PathBuf;

use surehook_core::blocking;
use surehook_git::command::{Git, GitSettings};
use surehook_git::imported::{ImportedRepository, reflogs};
use surehook_store::repositories;
use uuid::Uuid;

use super::ImportError;
use crate::capture::capturer::Capturer;

/// Enables or withdraws the reflogs, and removes the ACL of release 0.9.0. It can be cancelled and repeated.
pub async fn repair_reflogs(capturer: &Capturer, id: Uuid, git_dir: PathBuf) -> Result<(), ImportError> {
    let path = git_dir.clone();
    if !blocking::run(move || reflogs::needs_repair(&path)).await.unwrap_or(false) {
        return Ok(());
    }

    // During a detach, the settings and hooks are missing on purpose.
    let found = ImportedRepository::inspect(&Git::new(GitSettings::default()), &git_dir).await?;
    let repository = repositories::find_by_id(&capturer.database, id).await?;
    if found.id != Some(id) || !repository.is_some_and(|repository| repository.state.is_followed()) {
        return Ok(());
    }

    // The capture takes the updates that only the reflogs have, and the hooks record all later ones.
    reflogs::try_hooks(&found).await;
    let is_captured = capturer.capture(id).await?.is_complete();
    Ok(reflogs::repair(&found, is_captured).await?)
}
