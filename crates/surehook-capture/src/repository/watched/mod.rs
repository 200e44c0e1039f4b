//! Keeps the imported repositories of a watch in step with the directories below it.
//!
//! A discovery pass compares a listing with the database, so it handles changes made while the server was down in the
//! same way as live ones, and can be interrupted at any point. A removed repository is detached without events. It
//! keeps its cursors, and resumes if it reappears. Its endpoints pass to the next repository at its path.

mod adopt;
mod directory;
mod repair;
mod tree;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use surehook_git::directory_lock::DirectoryLock;
use surehook_git::imported::ImportedError::{Git, Io, NotBare};
use surehook_git::scope::RefScope;
use surehook_runtime::error::error_chain;
use surehook_runtime::{Database, DatabaseError};
use surehook_store::repositories;
use surehook_store::repositories::watches::{self, Member, Status, Watch};
use uuid::Uuid;

use self::adopt::{AdoptError, Candidate};
use self::directory::DirectoryStatus;
pub use self::directory::resolve;
use self::tree::Listing;
pub use self::tree::{Tree, is_repository};
use super::hosted::Storage;

/// The interval between [`Pass::Thorough`] passes.
pub const THOROUGH_EVERY: Duration = Duration::from_secs(60);

/// An incomplete repository is skipped once it has not changed for this long.
const INCOMPLETE_QUIET: Duration = Duration::from_secs(2);

/// The kind of a discovery pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// Handles added, moved and removed directories.
    Quick,
    /// Also retries skipped repositories and repairs hooks.
    Thorough,
    /// Like `Thorough`, but does not wait for new repositories to settle.
    Command,
    /// Like `Command`, for a new watch: existing refs produce no events.
    Initial,
}

/// The result of a pass.
#[derive(Default)]
pub struct Discovered {
    pub members: Vec<Member>,
    /// The directories in which a repository may appear.
    pub directories: Vec<PathBuf>,
    pub status: Status,
    /// No repository is awaited, missing or due for a retry.
    pub is_settled: bool,
}

/// Excludes other passes and commands on a watched directory until it is dropped.
pub struct WatchLock {
    /// `None` if the directory is inaccessible, in which case nothing in it can be changed.
    _directory_lock: Option<DirectoryLock>,
}

impl WatchLock {
    /// Returns `None` if another process still holds the lock after `wait_max`.
    pub async fn acquire(path: &Path, wait_max: Duration) -> Option<Self> {
        match DirectoryLock::exclusive(path, wait_max).await {
            Ok(None) => None,
            directory_lock => Some(Self { _directory_lock: directory_lock.ok().flatten() }),
        }
    }
}

/// The refs that a watch captures.
pub fn scope(watch: &Watch) -> RefScope {
    if watch.all_refs { RefScope::All } else { RefScope::BranchesAndTags }
}

/// One discovery pass. The caller holds the [`WatchLock`], and has read the watch since acquiring it.
pub struct Discovery<'a> {
    pub storage: &'a Storage,
    pub database: &'a Database,
    pub watch: &'a Watch,
    pub pass: Pass,
}

impl Discovery<'_> {
    /// A repository that cannot be watched is reported in the status, and does not stop the others.
    pub async fn run(&self) -> Result<Discovered, DatabaseError> {
        let mut members = self.members().await?;
        let (listing, unavailable_reason) = match self.list().await? {
            Ok(listing) => (listing, None),
            Err(error) => (Listing::default(), Some(format!("cannot read {}: {error}", self.watch.path.display()))),
        };
        let Listing { repositories: mut unknown, directories, skipped, links, .. } = listing;
        let mut status = Status { unavailable_reason, skipped };
        self.skip_links(links, &mut status).await?;
        let missing: Vec<Member> = members
            .extract_if(.., |member| {
                let is_in_place = unknown.get(&member.path).is_some_and(|id| member.directory_ids.first() == Some(id));
                !(is_in_place && unknown.remove(&member.path).is_some())
            })
            .collect();
        if self.pass != Pass::Quick {
            self.repair(&members).await;
        }
        let mut candidates = self.inspect_all(unknown.clone().into_iter().collect(), &mut status).await?;
        if let Some(reason) = tree::invalid_exclusion(self.watch) {
            status.skipped.insert(self.watch.path.display().to_string(), reason);
            candidates.retain(|candidate| candidate.original_id().is_some());
        }
        let unreachable = self.detach_removed(&missing, &candidates, &mut status).await?;
        let renamed: HashSet<Uuid> = candidates.iter().filter_map(Candidate::renamed_id).collect();
        let mut registered = 0;
        for candidate in &candidates {
            let adopted = self.adopt(candidate, &renamed).await;
            if self.skip_on_error(adopted, &candidate.found.path, &mut status).await? == Some(true) {
                registered += 1;
                repositories::refresh_plans(self.database, registered, "repository_refs").await;
            }
        }
        if status != self.watch.status || !unreachable.is_empty() {
            watches::save_status(self.database, self.watch, &status, &unreachable).await?;
            self.log_changes(&status);
        }
        if !candidates.is_empty() || !missing.is_empty() {
            members = self.members().await?;
            members.retain(|member| directory::locate(member) == DirectoryStatus::Present);
        }
        let stays_skipped = |path: &PathBuf| {
            status.skipped.contains_key(&*path.to_string_lossy()) && !directory::changed_within(path, THOROUGH_EVERY)
        };
        let is_settled = missing.is_empty() && status.unavailable_reason.is_none() && unknown.keys().all(stays_skipped);
        Ok(Discovered { members, directories, status, is_settled })
    }

    async fn list(&self) -> Result<std::io::Result<Listing>, DatabaseError> {
        let tree = Tree::new(self.watch, &self.storage.root);
        let plain = tree.clone();
        match surehook_core::blocking::run(move || plain.list()).await.flatten() {
            Ok(listing) if !listing.links.is_empty() => {
                let known = watches::all_members(self.database, self.watch.watch_id).await?;
                Ok(surehook_core::blocking::run(move || tree.list_with_links(&known)).await.flatten())
            }
            listed => Ok(listed),
        }
    }

    async fn members(&self) -> Result<Vec<Member>, DatabaseError> {
        watches::members(self.database, self.watch.storage_id, Some(self.watch.watch_id)).await
    }

    /// Skips each link whose target is neither watched nor imported.
    async fn skip_links(&self, links: Vec<(PathBuf, PathBuf)>, status: &mut Status) -> Result<(), DatabaseError> {
        if links.is_empty() {
            return Ok(());
        }
        let all = watches::of_storage(self.database, self.watch.storage_id).await?;
        let trees: Vec<Tree> = all.iter().map(|watch| Tree::new(watch, &self.storage.root)).collect();
        let imported = watches::members(self.database, self.watch.storage_id, None).await?;
        for (link, target) in links {
            if !trees.iter().any(|tree| tree.covers(&target)) && !imported.iter().any(|member| member.path == target) {
                let reason = "symbolic links are not followed; watch or import the target instead";
                status.skipped.insert(link.display().to_string(), reason.into());
            }
        }
        Ok(())
    }

    /// Returns the repositories that can be watched, with each original before its copies.
    async fn inspect_all(
        &self,
        mut unknown: Vec<(PathBuf, i64)>,
        status: &mut Status,
    ) -> Result<Vec<Candidate>, DatabaseError> {
        unknown.sort();
        let mut candidates = Vec::new();
        for (path, directory_id) in unknown {
            if self.pass == Pass::Quick
                && let Some((shown, reason)) = self.watch.status.skipped.get_key_value(&*path.to_string_lossy())
                && !directory::changed_within(&path, THOROUGH_EVERY)
            {
                status.skipped.insert(shown.clone(), reason.clone());
            } else {
                candidates.extend(self.skip_on_error(self.inspect(&path, directory_id).await, &path, status).await?);
            }
        }
        candidates.sort_by_key(|candidate| candidate.similarity);
        Ok(candidates)
    }

    /// Detaches the missing repositories that were removed. Returns those that have newly become unreachable.
    async fn detach_removed(
        &self,
        missing: &[Member],
        candidates: &[Candidate],
        status: &mut Status,
    ) -> Result<Vec<Uuid>, DatabaseError> {
        let mut unreachable = Vec::new();
        let occupants: HashMap<_, _> = candidates.iter().map(|new| (&new.found.path, new.found.id)).collect();
        let originals: HashSet<Uuid> = candidates.iter().filter_map(Candidate::original_id).collect();
        for member in missing {
            let id = member.repository_id;
            // A repository that was replaced must give up its path and name, even if it resumes elsewhere.
            let continues = match occupants.get(&member.path) {
                Some(occupant) => *occupant == Some(id),
                None => originals.contains(&id),
            };
            match directory::locate(member) {
                _ if continues => {}
                DirectoryStatus::Present => {}
                DirectoryStatus::Removed => {
                    repositories::mark_detached(self.database, id).await?;
                    tracing::info!(repository_id = %id, path = %member.path.display(), "a watched repository was removed");
                }
                DirectoryStatus::Unreachable(path) => {
                    let reason =
                        format!("{} is missing, unreadable or replaced; is its volume mounted?", path.display());
                    status.unavailable_reason.get_or_insert(reason);
                    unreachable.extend((!member.is_unavailable).then_some(id));
                }
            }
        }
        Ok(unreachable)
    }

    /// Records why one repository failed. Only an error that concerns the whole database ends the pass.
    async fn skip_on_error<T>(
        &self,
        result: Result<T, AdoptError>,
        path: &Path,
        status: &mut Status,
    ) -> Result<Option<T>, DatabaseError> {
        let error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(AdoptError::Database(error)) if !error.is_data_error() => return Err(error),
            Err(error) => error,
        };
        let shown = path.display().to_string();
        let directory = path.to_owned();
        // A repository that is being created, copied or deleted is incomplete, which must not open an alert.
        let may_be_incomplete = matches!(self.pass, Pass::Quick | Pass::Thorough)
            && matches!(error, AdoptError::Io(_) | AdoptError::Repository(NotBare { .. } | Git(_) | Io { .. }))
            && !self.watch.status.skipped.contains_key(&shown);
        let is_changing = move || !directory.exists() || directory::tree_changed_within(&directory, INCOMPLETE_QUIET);
        if !(may_be_incomplete && surehook_core::blocking::run(is_changing).await.unwrap_or(false)) {
            // PostgreSQL cannot store NUL, which a damaged file could put in the message.
            status.skipped.insert(shown, error_chain(&error).replace('\0', ""));
        }
        Ok(None)
    }

    fn log_changes(&self, status: &Status) {
        let earlier = &self.watch.status;
        for (path, reason) in status.skipped.iter().filter(|(path, _)| !earlier.skipped.contains_key(*path)) {
            tracing::warn!(path, reason, "cannot watch a repository; it sends no webhooks");
        }
        match (&earlier.unavailable_reason, &status.unavailable_reason) {
            (None, Some(reason)) => tracing::error!(reason, "a watched directory is unavailable"),
            (Some(_), None) => {
                tracing::info!(path = %self.watch.path.display(), "a watched directory is available again");
            }
            _ => {}
        }
    }
}
