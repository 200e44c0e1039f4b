//! Replaces the reflogs of an imported or watched repository by hooks, once they can lock out a pusher.

use std::path::PathBuf;

use surehook_core::blocking;
use surehook_git::command::{Git, GitSettings};
use surehook_git::imported::{ImportedRepository, reflogs};
use uuid::Uuid;

use super::ImportError;
use crate::capture::capturer::Capturer;

/// Repairs a repository that has become shared, or that has the ACL of release 0.9.0. It can be cancelled and repeated.
pub async fn repair_reflogs(capturer: &Capturer, id: Uuid, git_dir: PathBuf) -> Result<(), ImportError> {
    let path = git_dir.clone();
    if !blocking::run(move || reflogs::needs_repair(&path)).await.unwrap_or(false) {
        return Ok(());
    }
    let found = ImportedRepository::inspect(&Git::new(GitSettings::default()), &git_dir).await?;
    if found.id != Some(id) {
        return Ok(());
    }

    // The capture takes the updates that only the reflogs have, and the hooks record all later ones.
    reflogs::record_with_hooks(&found).await?;
    if capturer.capture(id).await?.is_complete() {
        reflogs::repair(&found).await?;
    }
    Ok(())
}
