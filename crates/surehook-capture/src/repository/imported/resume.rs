//! Recognizes a repository that was imported before, and resumes it under the same id so that its endpoints keep working.
//!
//! The row changes in one transaction, after the repository is prepared on disk. An interrupted run can be repeated.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use gix::ObjectId;
use surehook_git::imported::{Hook, ImportedRepository};
use surehook_git::name::RepoName;
use surehook_git::owner::Owner;
use surehook_runtime::DatabaseError;
use surehook_store::repositories::cursors::read_refs;
use surehook_store::repositories::lifecycle::{self, Location, Relocated};
use surehook_store::repositories::{self, Origin, Repository, RepositoryState, watches};

use super::{ImportError, Imported, Importer, MARK_FILES, name_of};
use crate::capture::arrival::Cursors;
use crate::capture::capturer::{Baseline, CaptureError, Capturer};
use crate::capture::{directory, snapshot};

/// How an import continued an earlier one.
#[derive(Clone, Debug)]
pub struct Resumed {
    pub previous_name: String,
    /// Refs that changed while the repository was detached and produce no event.
    pub skipped_refs: usize,
}

impl Importer<'_> {
    /// Finds the registration that `found` continues, if it was moved or detached.
    pub(super) async fn predecessor(
        &self,
        found: &ImportedRepository,
        name: Option<&str>,
    ) -> Result<Option<Repository>, ImportError> {
        let path = found.path.as_os_str().as_bytes();
        let live = repositories::list_of_storage(self.database, self.storage.storage_id).await?;
        if found.path.starts_with(&self.storage.root) || live.iter().any(|row| row.path == path) {
            return Ok(None);
        }
        let is_compatible = |row: &Repository| row.origin == Origin::Imported && row.hash_kind() == found.object_format;
        if let Some(id) = found.id {
            let row = repositories::find_by_id(self.database, id).await?.filter(is_compatible);
            return Ok(row.filter(|row| match row.state {
                // A copy that is given its own name while the original still exists is a separate repository.
                RepositoryState::Detached => {
                    self.has_left(row, found) || name_of(&found.path, name).is_ok_and(|name| name.as_str() == row.name)
                }
                state => state.is_followed() && row.storage_id == self.storage.storage_id && self.has_left(row, found),
            }));
        }
        // Detaching removed the id. A name or a path alone may since have been reused for another project.
        let name = name_of(&found.path, name)?;
        for row in lifecycle::detached_like(self.database, &self.location(found, &name)).await? {
            let is_exact = row.name == name.as_str() && row.path == path;
            if is_compatible(&row) && (is_exact || self.shares_history(&row, found).await?) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Continues `previous` at the path of `found`.
    pub(super) async fn resume(
        &self,
        previous: Repository,
        found: ImportedRepository,
        name: Option<&str>,
        baseline: Baseline,
    ) -> Result<(Imported, Resumed), ImportError> {
        let repository_id = previous.repository_id;
        let name = name_of(&found.path, name.or(previous.state.is_followed().then_some(&previous.name)))?;
        let holder = repositories::find_by_name(self.database, name.as_str()).await?;
        if holder.is_some_and(|holder| holder.repository_id != repository_id) {
            return Err(ImportError::NameTaken(name.to_string()));
        }
        let (refs, hook) = self.prepare(&previous, &found).await?;
        let keeps_cursors = found.id.is_some() || previous.path != found.path.as_os_str().as_bytes();
        let skipped_refs = match baseline {
            Baseline::Silent if !keeps_cursors => count_changes(&self.captured_values(&previous).await?, &refs),
            _ => 0,
        };
        let mut events = self.activate(&previous, &found, &name, (!keeps_cursors).then_some(&refs)).await?;
        if baseline == Baseline::Told {
            let mut created = read_baseline(&found).await?;
            created.values_mut().for_each(|(value, _)| *value = value.kind().null());
            events += self.activate(&previous, &found, &name, Some(&created)).await?;
        }
        let name = name.to_string();
        let refs = refs.len() as u64;
        let imported = Imported { repository_id, name, path: found.path, owner: found.owner, refs, events, hook };
        Ok((imported, Resumed { previous_name: previous.name, skipped_refs }))
    }

    /// Enables reflogs, reads the refs and installs the hook. A failure leaves a detached repository as it was.
    async fn prepare(&self, previous: &Repository, found: &ImportedRepository) -> Result<(Cursors, Hook), ImportError> {
        let prepared = async {
            found.adopt(previous.repository_id).await?;
            Ok((
                read_baseline(found).await?,
                found.install_hook(previous.repository_id, &self.notify_command()?).await?,
            ))
        }
        .await;
        if prepared.is_err()
            && found.id.is_none()
            && let Err(error) = found.release(MARK_FILES).await
        {
            tracing::warn!(repository = %previous.name, %error, "cannot undo a failed import");
        }
        prepared
    }

    /// Updates the row, and the cursors if any are given; then captures, and returns the number of events.
    async fn activate(
        &self,
        previous: &Repository,
        found: &ImportedRepository,
        name: &RepoName,
        cursors: Option<&Cursors>,
    ) -> Result<usize, ImportError> {
        let id = previous.repository_id;
        let location = self.location(found, name);
        let mut session = self.database.session().await?;
        let transaction = session.transaction().await?;
        let row = lifecycle::lock(&transaction, id)
            .await?
            .filter(|row| {
                row.state != RepositoryState::Deleting && (row.path == previous.path || row.path == location.path)
            })
            .ok_or_else(|| ImportError::HalfDone { name: previous.name.clone() })?;
        if let Relocated::Taken = lifecycle::relocate(&transaction, &row, &location).await? {
            return Err(ImportError::NameTaken(name.to_string()));
        }
        watches::leave(&transaction, id).await?;
        if let Some(cursors) = cursors {
            lifecycle::reset_cursors(&transaction, id, found.object_format.null(), cursors).await?;
        }
        transaction.commit().await?;
        drop(session);
        match Capturer::of_command(self.database, &self.storage.root).capture(id).await {
            Ok(result) => Ok(result.events),
            Err(error) => {
                tracing::warn!(%error, "the next scan will capture the refs");
                Ok(0)
            }
        }
    }

    /// Whether the registered path is empty, leads to `found`, or now holds another repository.
    fn has_left(&self, row: &Repository, found: &ImportedRepository) -> bool {
        let old = row.git_dir(&self.storage.root);
        match old.join("config").metadata() {
            Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
            Ok(_) if old.canonicalize().is_ok_and(|old| old == found.path) => true,
            Ok(_) => row.state.is_followed() && directory::open(&old, row.repository_id).is_err(),
        }
    }

    /// Whether `found` has an object that a ref of `row` last pointed at. An empty history fits any repository.
    async fn shares_history(&self, row: &Repository, found: &ImportedRepository) -> Result<bool, ImportError> {
        let values = self.captured_values(row).await?;
        if values.is_empty() {
            return Ok(true);
        }

        // A repository that cannot be read must not be taken for another one: it would lose its endpoints for good.
        let has_any = read_as_owner(found, move |path| has_any_object(path, values.values()));
        Ok(has_any.await?)
    }

    /// The last captured value of each existing ref.
    pub(crate) async fn captured_values(&self, row: &Repository) -> Result<BTreeMap<Vec<u8>, ObjectId>, DatabaseError> {
        let rows = read_refs(&self.database.session().await?, row.repository_id).await?;
        Ok(rows.into_iter().map(|(name, row)| (name, row.cursor.value)).filter(|(_, id)| !id.is_null()).collect())
    }

    fn location<'a>(&self, found: &'a ImportedRepository, name: &'a RepoName) -> Location<'a> {
        Location { name: name.as_str(), storage_id: self.storage.storage_id, path: found.path.as_os_str().as_bytes() }
    }
}

async fn read_baseline(found: &ImportedRepository) -> Result<Cursors, CaptureError> {
    let kind = found.object_format;
    read_as_owner(found, move |path| snapshot::baseline(path, kind)).await
}

async fn read_as_owner<T: Send + 'static>(
    found: &ImportedRepository,
    read: impl FnOnce(&Path) -> Result<T, String> + Send + 'static,
) -> Result<T, CaptureError> {
    let path = found.path.clone();
    let read = move || Owner::read(&path, || read(&path)).map_err(|error| error.to_string())?;
    let result = surehook_core::blocking::run(read).await.map_err(|error| CaptureError::Broken(error.to_string()))?;
    result.map_err(CaptureError::Unavailable)
}

/// Blocking.
fn has_any_object<'a>(git_dir: &Path, ids: impl Iterator<Item = &'a ObjectId>) -> Result<bool, String> {
    let unreadable = |error| format!("cannot read the objects of {}: {error}", git_dir.display());
    let repository = surehook_git::open_options().open(git_dir).map_err(unreadable)?;
    for id in ids {
        if repository.has_object(id).map_err(unreadable)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn count_changes(before: &BTreeMap<Vec<u8>, ObjectId>, now: &Cursors) -> usize {
    let updated = now.iter().filter(|(name, (value, _))| before.get(*name) != Some(value));
    updated.count() + before.keys().filter(|name| !now.contains_key(*name)).count()
}
