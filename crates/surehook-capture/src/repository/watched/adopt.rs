//! Registers a repository that a discovery pass found: as a new one, as a copy, or as a known one that has moved.
//!
//! The id is written to the repository before its row is committed. After a crash or a database restore, the next pass
//! therefore registers it under the same id, and its events get the same ids.

use std::collections::HashSet;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use surehook_git::command::{Git, GitSettings};
use surehook_git::imported::{ImportedError, ImportedRepository, unset_id_command};
use surehook_git::name::NameError;
use surehook_runtime::DatabaseError;
use surehook_store::endpoints::scopes;
use surehook_store::repositories::lifecycle::{self, Location, Relocated};
use surehook_store::repositories::{
    self, NewRepository, Origin, Repository, RepositoryState, departures, evidence, watches,
};
use uuid::Uuid;

use super::directory::{self, DirectoryStatus};
use super::{Discovery, Pass, scope, tree};
use crate::capture::arrival::{self, Cursors, predates};
use crate::capture::evidence::Held;
use crate::capture::inherited::{Inherited, is_unfinished_clone};
use crate::repository::imported::{Importer, MARK_FILES};

/// A directory that has not changed for this long is no longer being created or copied.
const QUIET: Duration = Duration::from_secs(1);
/// Continuous pushes delay the registration of a new repository by at most this long.
const SETTLE_MAX: Duration = Duration::from_secs(4);
/// A clone without refs, or a copy that keeps changing, is assumed to be still running for this long.
const CLONE_MAX: Duration = Duration::from_secs(600);
const URL_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');

/// Why a repository cannot be watched.
#[derive(Debug, thiserror::Error)]
pub(super) enum AdoptError {
    #[error(transparent)]
    Database(#[from] DatabaseError),
    #[error(transparent)]
    Repository(#[from] ImportedError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error("another repository has the name {0} or this path; rename or detach it, or watch with --prefix")]
    Taken(String),
    #[error("another surehook installation watches it; detach it there, or run: {}", unset_id_command(.0))]
    Foreign(PathBuf),
    #[error("it may be a copy of {0}, which is unreachable; mount that volume, or detach that repository")]
    Ambiguous(PathBuf),
    #[error("an import or detach was interrupted; run: surehook repo detach {0}")]
    Interrupted(String),
}

/// How closely a directory matches the registration whose id it has, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Similarity {
    SamePath,
    SameDirectory,
    None,
}

/// A repository that is not registered at its current directory.
pub(super) struct Candidate {
    pub(super) found: ImportedRepository,
    pub(super) similarity: Similarity,
    directory_id: i64,
    name: String,
    /// Its directory has lost the suffix `.git`, as in gitolite's trash. It keeps its endpoints until it is replaced.
    is_retired: bool,
}

impl Candidate {
    /// The id of the repository that has moved here, and takes its endpoints along.
    pub(super) fn renamed_id(&self) -> Option<Uuid> {
        self.found.id.filter(|_| !self.is_retired)
    }

    /// The id of the repository that this is, as opposed to a copy of it.
    pub(super) fn original_id(&self) -> Option<Uuid> {
        self.found.id.filter(|_| self.similarity != Similarity::None)
    }
}

/// The identity that a candidate gets.
enum Identity {
    /// It continues this registration, with its cursors.
    Known(Box<Repository>),
    New(Uuid, Inherited),
}

impl Discovery<'_> {
    pub(super) async fn inspect(&self, path: &Path, directory_id: i64) -> Result<Candidate, AdoptError> {
        let name = tree::name(self.watch, path)?.to_string();
        let mut found = ImportedRepository::inspect(&Git::new(GitSettings::default()), path).await?;
        // The canonical path leaves the watch if a directory was replaced by a link.
        found.path = path.to_owned();
        let registered = match found.id {
            Some(id) => watches::location(self.database, id).await?,
            None => None,
        };
        let is_retired =
            !tree::has_git_suffix(path) && registered.as_ref().is_some_and(|old| tree::has_git_suffix(&old.path));
        let similarity = match registered {
            Some(member) if member.path == found.path => Similarity::SamePath,
            Some(member) if member.directory_ids.first() == Some(&directory_id) => Similarity::SameDirectory,
            _ => Similarity::None,
        };
        Ok(Candidate { found, similarity, directory_id, name, is_retired })
    }

    /// Registers a candidate, or returns false if it is still being created. It replaces none of the `renamed` ones.
    pub(super) async fn adopt(&self, candidate: &Candidate, renamed: &HashSet<Uuid>) -> Result<bool, AdoptError> {
        let found = &candidate.found;
        let mut row = self.new_row(candidate);
        let (known, inherited) = match self.identify(candidate, &row).await? {
            Identity::Known(known) => {
                row.repository_id = known.repository_id;
                (Some(known), None)
            }
            Identity::New(id, inherited) => {
                row.repository_id = id;
                (None, Some(inherited))
            }
        };
        // A name that an operator chose lasts until the directory moves.
        if let Some(known) = known.as_ref().filter(|known| known.path == row.path) {
            row.name = &known.name;
        }
        let holder = repositories::find_by_name(self.database, row.name).await?;
        if holder.is_some_and(|holder| holder.repository_id != row.repository_id) {
            return Err(AdoptError::Taken(row.name.to_owned()));
        }
        if candidate.similarity != Similarity::SameDirectory && !self.settle(found).await? {
            return Ok(false);
        }
        let cursors = self.prepare(found, row.repository_id, inherited).await?;
        self.register(candidate, renamed, &row, cursors).await?;
        tracing::info!(repository = row.name, path = %found.path.display(), "watching a repository");
        if let Some(known) = known.as_ref().filter(|known| known.name != row.name) {
            for subscriber in scopes::lost_by_rename(self.database, &known.name, row.name).await? {
                tracing::warn!(repository = row.name, subscriber, "a moved repository has left a subscriber's group");
            }
        }
        Ok(true)
    }

    fn new_row<'c>(&self, candidate: &'c Candidate) -> NewRepository<'c> {
        NewRepository {
            repository_id: Uuid::new_v4(),
            name: &candidate.name,
            storage_id: self.watch.storage_id,
            path: candidate.found.path.as_os_str().as_bytes(),
            origin: Origin::Imported,
            object_format: candidate.found.object_format,
        }
    }

    async fn identify(&self, candidate: &Candidate, new: &NewRepository<'_>) -> Result<Identity, AdoptError> {
        let found = &candidate.found;
        let is_initial = self.pass == Pass::Initial;
        let inherited = if is_initial { Inherited::Everything } else { Inherited::Before(self.watch.created_at) };
        let Some(id) = found.id else {
            return Ok(match watches::released(self.database, new, candidate.directory_id, is_initial).await? {
                Some(released) => Identity::New(released.repository_id, Inherited::Everything),
                None => Identity::New(new.repository_id, inherited),
            });
        };
        match repositories::find_by_id(self.database, id).await? {
            None if found.watching_storage()? == Some(new.storage_id) => Ok(Identity::New(id, inherited)),
            None => Err(AdoptError::Foreign(found.path.clone())),
            Some(row) if row.storage_id != new.storage_id && row.state.is_followed() => {
                Err(AdoptError::Foreign(found.path.clone()))
            }
            Some(row) if matches!(row.state, RepositoryState::Creating | RepositoryState::Deleting) => {
                Err(AdoptError::Interrupted(row.name))
            }
            Some(row) if !self.is_copy(candidate, &row).await? => Ok(Identity::Known(Box::new(row))),
            Some(_) if is_initial => Ok(Identity::New(new.repository_id, inherited)),
            Some(original) => {
                let importer = Importer { storage: self.storage, database: self.database };
                let captured = importer.captured_values(&original).await?;
                let original = original.git_dir(&self.storage.root);
                Ok(Identity::New(new.repository_id, Inherited::CopiedFrom { original, captured }))
            }
        }
    }

    /// Whether the registered repository still exists apart from the candidate that has its id.
    async fn is_copy(&self, candidate: &Candidate, row: &Repository) -> Result<bool, AdoptError> {
        let Some(original) = watches::location(self.database, row.repository_id).await? else { return Ok(true) };
        if directory::resolve(&original.path) == directory::resolve(&candidate.found.path) {
            return Ok(false);
        }
        if crate::capture::directory::open(&original.path, row.repository_id).is_ok() {
            return Ok(true);
        }
        match directory::locate(&original) {
            DirectoryStatus::Present => Ok(true),
            DirectoryStatus::Unreachable(_) if row.state.is_followed() && candidate.similarity == Similarity::None => {
                Err(AdoptError::Ambiguous(original.path))
            }
            DirectoryStatus::Unreachable(_) | DirectoryStatus::Removed => Ok(false),
        }
    }

    /// Returns whether the repository is complete. Until then its refs may be partial, and locking its config could
    /// fail the program that is creating it. The hooks are installed at once, so that they record the first push.
    async fn settle(&self, found: &ImportedRepository) -> io::Result<bool> {
        if self.pass == Pass::Initial {
            return Ok(true);
        }
        let is_new = found.id.is_none();
        let start = self.watch.created_at;
        let root = self.watch.path.clone();
        let is_command = self.pass == Pass::Command;
        as_owner(found, move |git_dir| {
            let is_younger = |period| directory::changed_within(&git_dir.join("config"), period);
            let is_recent_copy =
                predates(git_dir, start) && directory::changed_within(&git_dir.join("HEAD"), CLONE_MAX);
            let is_busy =
                (!is_new || is_recent_copy || is_younger(SETTLE_MAX)) && directory::tree_changed_within(git_dir, QUIET);
            if is_new {
                // This can lose a race with the forge's own hooks. Registration installs them again.
                let _ = arrival::note(git_dir, &root);
            }
            let is_cloning = || surehook_git::open_options().open(git_dir).is_ok_and(|new| is_unfinished_clone(&new));
            Ok(is_command || !(is_busy || (is_younger(CLONE_MAX) && is_cloning())))
        })
        .await
    }

    /// Configures the repository, then reads its initial cursors if it needs any.
    async fn prepare(
        &self,
        found: &ImportedRepository,
        id: Uuid,
        inherited: Option<Inherited>,
    ) -> Result<Option<(Cursors, Held)>, AdoptError> {
        if found.id != Some(id) {
            // The marks of another repository would look like a restored database.
            as_owner(found, |git_dir| {
                let marks = MARK_FILES.iter().map(|name| git_dir.join(name));
                marks.filter(|mark| mark.exists()).try_for_each(fs::remove_file)
            })
            .await?;
        }
        found.adopt_watched(id, self.watch.storage_id, scope(self.watch)).await?;
        let Some(inherited) = inherited else { return Ok(None) };
        Ok(Some(as_owner(found, move |git_dir| inherited.cursors(git_dir).map_err(io::Error::other)).await?))
    }

    /// Commits the row, its place in the watch, its endpoints and its cursors together.
    async fn register(
        &self,
        candidate: &Candidate,
        renamed: &HashSet<Uuid>,
        new: &NewRepository<'_>,
        cursors: Option<(Cursors, Held)>,
    ) -> Result<(), AdoptError> {
        let &NewRepository { repository_id: id, name, storage_id, path, .. } = new;
        let found = &candidate.found;
        let directory_ids = directory::ids(&found.path, &self.watch.path)?;
        let forge_path = utf8_percent_encode(&tree::relative_name(&self.watch.path, &found.path), URL_PATH).to_string();
        let mut session = self.database.session().await?;
        let transaction = session.transaction().await?;
        watches::insert_member(&transaction, new).await?;
        let mut row =
            lifecycle::lock(&transaction, id).await?.ok_or_else(|| AdoptError::Interrupted(name.to_owned()))?;
        if candidate.is_retired && row.path != path {
            watches::set_retired_from(&transaction, id, Some(row.path.as_slice())).await?;
            // The grants for its name stay behind, as those of a removed repository do.
            row.state = RepositoryState::Detached;
        } else if tree::has_git_suffix(&found.path) {
            watches::set_retired_from(&transaction, id, None).await?;
        }
        if row.name != name && !candidate.is_retired {
            departures::record_followers(&transaction, &row, name).await?;
        }
        if let Relocated::Taken = lifecycle::relocate(&transaction, &row, &Location { name, storage_id, path }).await? {
            return Err(AdoptError::Taken(name.to_owned()));
        }
        watches::join(&transaction, id, self.watch.watch_id, &directory_ids, &forge_path).await?;
        for endpoint in watches::take_over_endpoints(&transaction, new, self.watch.watch_id, renamed).await? {
            tracing::info!(endpoint, repository = name, "an endpoint now receives from a replacement repository");
        }
        if let Some((cursors, held)) = &cursors {
            let zero = found.object_format.null();
            lifecycle::reset_cursors(&transaction, id, zero, cursors).await?;
            evidence::hold(&transaction, id, &held.cursors).await?;
            evidence::advance_records(&transaction, id, zero, &held.record_times_ns).await?;
        }
        Ok(transaction.commit().await?)
    }
}

async fn as_owner<T: Send + 'static>(
    repository: &ImportedRepository,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let owner = repository.owner;
    let path = repository.path.clone();
    surehook_core::blocking::run(move || owner.act(|| work(&path))).await?
}
