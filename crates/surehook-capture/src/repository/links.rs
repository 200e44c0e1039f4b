//! Moves a watch or an imported repository when the path that its operator gave leads to another directory.
//!
//! Everything else works with canonical paths. After a move, discovery and capture treat the new directory like one that
//! has replaced the old one in place.

use std::path::{Path, PathBuf};
use std::time::Duration;

use surehook_core::model::alerts::problem::{Cause, Kind, Problem};
use surehook_core::{blocking, config};
use surehook_runtime::DatabaseError;
use surehook_store::repositories::lifecycle::Relocated;
use surehook_store::repositories::links::{self, Linked};
use surehook_store::repositories::watches;

use super::hosted::Storage;
use super::watched::{WatchLock, resolve};
use crate::capture::capturer::Capturer;

/// The absolute form of `given`, if a symbolic link in it could later lead elsewhere.
pub fn typed_path(given: &Path) -> Option<PathBuf> {
    let mut path = std::path::absolute(shell_directory().unwrap_or_default().join(given)).ok()?;
    // The directories that `..` leaves again are no part of the location, and may be deleted.
    if let Some(start) = path.ancestors().find(|ancestor| ancestor.ends_with("..")) {
        path = start.canonicalize().ok()?.join(path.strip_prefix(start).ok()?);
    }
    (resolve(&path) != path).then_some(path)
}

/// The working directory as the shell names it, with the links through which it was entered.
fn shell_directory() -> Option<PathBuf> {
    let named = PathBuf::from(config::variable("PWD")?);
    (named.canonicalize().ok()? == std::env::current_dir().ok()?).then_some(named)
}

impl Storage {
    /// Follows the links that have changed, and returns a problem for each that cannot be followed.
    pub async fn follow_links(&self) -> Result<Vec<Problem>, DatabaseError> {
        let all = links::list(&self.database, self.storage_id).await?;
        if all.is_empty() {
            return Ok(Vec::new());
        }
        // A path that leads nowhere accepts no pushes, so the last target stays in use.
        let with_new_target = |linked: Linked| {
            let target = linked.typed_path.canonicalize().ok().filter(|target| *target != resolve(&linked.path))?;
            Some((linked, target))
        };
        let changed = blocking::run(move || Vec::from_iter(all.into_iter().filter_map(with_new_target))).await;
        let changed = changed.inspect_err(|error| tracing::warn!(%error, "cannot check symbolic links"));
        let mut problems = Vec::new();
        for (linked, target) in changed.unwrap_or_default() {
            let followed = match linked.repository {
                Some(_) => self.follow_import(&linked, &target).await?,
                None => self.follow_watch(&linked, &target).await?,
            };
            problems.extend(matches!(followed, Some(Relocated::Taken)).then(|| conflict(&linked, &target)));
        }
        Ok(problems)
    }

    /// Returns `None` while a command is working on the watch.
    async fn follow_watch(&self, linked: &Linked, target: &Path) -> Result<Option<Relocated>, DatabaseError> {
        let Some(_lock) = WatchLock::acquire(&linked.path, Duration::ZERO).await else { return Ok(None) };
        let all = watches::of_storage(&self.database, self.storage_id).await?;
        let mut others = all.iter().filter(|watch| watch.watch_id != linked.id);
        if others.any(|other| other.path.starts_with(target) || target.starts_with(&other.path)) {
            return Ok(Some(Relocated::Taken));
        }
        self.move_linked(linked, target).await.map(Some)
    }

    async fn follow_import(&self, linked: &Linked, target: &Path) -> Result<Option<Relocated>, DatabaseError> {
        let moved = self.move_linked(linked, target).await?;
        // Its hook may already have reported a push, for which the capture read the old directory.
        if matches!(moved, Relocated::Done)
            && let Err(error) = Capturer::of_command(&self.database, &self.root).capture(linked.id).await
        {
            tracing::warn!(repository_id = %linked.id, %error, "cannot capture a moved repository; the scan will retry");
        }
        Ok(Some(moved))
    }

    async fn move_linked(&self, linked: &Linked, target: &Path) -> Result<Relocated, DatabaseError> {
        if target.starts_with(&self.root) {
            return Ok(Relocated::Taken);
        }
        let moved = links::relocate(&self.database, linked, target).await?;
        if matches!(moved, Relocated::Done) {
            let path = linked.typed_path.display();
            tracing::info!(%path, from = %linked.path.display(), to = %target.display(), "following a changed symbolic link");
        }
        Ok(moved)
    }
}

fn conflict(linked: &Linked, target: &Path) -> Problem {
    let details = format!(
        "{} now leads to {}, which overlaps a watched directory or another repository; only pushes to {} reach its endpoints",
        linked.typed_path.display(),
        target.display(),
        linked.path.display()
    );
    let subject = format!("{}:link", linked.id);
    let problem = match &linked.repository {
        Some(name) => Problem::new(Kind::RepositoryUnavailable, subject, name, details),
        None => Problem::new(Kind::StorageUnavailable, subject, linked.path.to_string_lossy(), details),
    };
    problem.with_cause(Cause::Replaced)
}
