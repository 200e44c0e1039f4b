//! Imports and detaches repositories that another program hosts. An interrupted operation can be repeated, and a
//! rejected one changes nothing.

mod reflogs;
mod resume;

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use surehook_git::command::{Git, GitSettings};
use surehook_git::imported::{Hook, ImportedError, ImportedRepository, NotifyCommand};
use surehook_git::name::{NameError, RepoName};
use surehook_git::owner::Owner;
use surehook_runtime::{Database, DatabaseError};
use surehook_store::installation::rewinds;
use surehook_store::repositories::{
    self, Inserted, NewRepository, Origin, Repository, RepositoryState, links, watches,
};
use uuid::Uuid;

pub use self::reflogs::repair_reflogs;
pub(crate) use self::resume::Resumed;
use crate::capture::capturer::{Baseline, CaptureError, Capturer};
use crate::capture::directory::HIGH_WATER_FILE;
use crate::capture::reservation::RESERVATION_FILE;
use crate::repository::hosted::Storage;
use crate::repository::links::typed_path;

/// The files that capture writes into a repository.
pub(super) const MARK_FILES: &[&str] = &[HIGH_WATER_FILE, RESERVATION_FILE];

/// Why a repository could not be imported or detached.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The repository on disk is unsuitable or inaccessible.
    #[error(transparent)]
    Disk(#[from] ImportedError),
    /// The given or derived name is invalid.
    #[error("{name:?} is not a valid repository name: {reason}")]
    Name {
        /// The rejected name.
        name: String,
        /// Why it is invalid.
        reason: NameError,
    },
    /// Another repository has that name.
    #[error("repository {0} already exists")]
    NameTaken(String),
    /// The repository is already imported.
    #[error("{path} is already watched as {name}")]
    Already {
        /// Its path.
        path: PathBuf,
        /// Its name.
        name: String,
    },
    /// The repository is a copy of a registered one and has the same id.
    #[error("{path} has the same id as {name}, which is at {elsewhere}")]
    Copy {
        /// The path of the copy.
        path: PathBuf,
        /// The name of the original.
        name: String,
        /// The path of the original.
        elsewhere: String,
    },
    /// The repository has an id that this database does not know.
    #[error("{path} is watched by another surehook installation (id {id})")]
    Foreign {
        /// Its path.
        path: PathBuf,
        /// The id.
        id: Uuid,
    },
    /// An earlier import or detach was interrupted.
    #[error("an earlier import or detach of {name} was interrupted")]
    HalfDone {
        /// Its name.
        name: String,
    },
    /// The path is inside the storage of hosted repositories.
    #[error("{0} is inside the directory of hosted repositories")]
    Hosted(PathBuf),
    /// The repository is hosted, not imported.
    #[error("{0} is hosted by surehook, not watched")]
    NotImported(String),
    /// The repository was imported on another machine or with another data directory.
    #[error("{0} is watched with another data directory")]
    Elsewhere(String),
    /// The executable's path, which the hook needs, is unknown.
    #[error("cannot determine the path of the surehook executable")]
    Program(#[source] std::io::Error),
    /// The refs could not be read or recorded.
    #[error("cannot record the repository's refs")]
    Refs(#[from] CaptureError),
    /// The database failed.
    #[error("database error")]
    Database(#[from] DatabaseError),
}

/// The result of an import.
#[derive(Clone, Debug)]
pub struct Imported {
    /// The repository's id.
    pub repository_id: Uuid,
    /// Its name.
    pub name: String,
    /// Its canonical path.
    pub path: PathBuf,
    /// The user who owns it.
    pub owner: Owner,
    /// The number of refs found.
    pub refs: u64,
    /// The number of events recorded.
    pub events: usize,
    /// The result of installing the hook.
    pub hook: Hook,
}

/// Imports into one storage and detaches from it.
#[derive(Debug)]
pub struct Importer<'a> {
    /// The storage whose server watches the imported repositories.
    pub storage: &'a Storage,
    /// The database.
    pub database: &'a Database,
}

impl Importer<'_> {
    /// Registers the bare repository at `path`, by default under its directory name. [`Baseline::Told`] records a
    /// creation event for each existing ref. After an error other than [`ImportError::HalfDone`], nothing has changed.
    /// Also reports whether an earlier registration was resumed.
    ///
    /// A repository that was moved or detached keeps its id, and therefore its endpoints.
    pub async fn import_or_resume(
        &self,
        path: &Path,
        name: Option<&str>,
        baseline: Baseline,
    ) -> Result<(Imported, Option<Resumed>), ImportError> {
        let found = ImportedRepository::inspect(&Git::new(GitSettings::default()), path).await?;
        let (imported, resumed) = match self.predecessor(&found, name).await? {
            None => (self.import_new(found, name, baseline).await?, None),
            Some(previous) => {
                let (imported, resumed) = self.resume(previous, found, name, baseline).await?;
                (imported, Some(resumed))
            }
        };
        links::save_for_import(self.database, imported.repository_id, typed_path(path).as_deref()).await?;
        self.storage.record_repositories().await;
        Ok((imported, resumed))
    }

    async fn import_new(
        &self,
        found: ImportedRepository,
        name: Option<&str>,
        baseline: Baseline,
    ) -> Result<Imported, ImportError> {
        let name = name_of(&found.path, name)?;
        let notify_command = self.notify_command()?;
        let id = match self.registered(&found, &name).await? {
            Some(begun) => begun,
            None => self.register(&found, &name).await?,
        };
        match self.take_over(&found, id, &notify_command, baseline).await {
            Ok((refs, events, hook)) => Ok(Imported {
                repository_id: id,
                name: name.as_str().to_owned(),
                path: found.path,
                owner: found.owner,
                refs,
                events,
                hook,
            }),
            Err(error) => {
                let released = found.release(MARK_FILES).await;
                let forgotten = repositories::forget_creating(self.database, id).await;
                match (released, forgotten) {
                    (Ok(()), Ok(())) => {}
                    (disk, database) => {
                        tracing::warn!(repository = %name, ?disk, ?database, "cannot undo a failed import");
                    }
                }
                Err(error)
            }
        }
    }

    /// Stops watching an imported repository and undoes the import's changes to it. Its events are kept. Idempotent.
    pub async fn detach(&self, repository: &Repository) -> Result<(), ImportError> {
        let name = || repository.name.clone();
        if repository.origin != Origin::Imported {
            return Err(ImportError::NotImported(name()));
        }
        if repository.storage_id != self.storage.storage_id {
            return Err(ImportError::Elsewhere(name()));
        }
        let id = repository.repository_id;
        let path = repository.git_dir(&self.storage.root);
        let git = Git::new(GitSettings::default());
        // The path may now be empty, or hold another repository that must not be changed.
        let carried = match git.config_value(&path, surehook_git::hosted::ID_KEY).await {
            Ok(carried) => carried.and_then(|carried| Uuid::parse_str(&carried).ok()),
            Err(_) if !path.join("config").exists() => None,
            Err(error) => return Err(ImportedError::from(error).into()),
        };
        let ours = match carried {
            Some(carried) if carried == id => Some(ImportedRepository::known(&git, path, repository.hash_kind())?),
            _ => None,
        };
        // Stop capture first, so that it does not write the mark files again after they are removed.
        repositories::mark_deleting(self.database, id).await?;
        if let Some(ours) = ours {
            ours.release(MARK_FILES).await?;
        }
        repositories::mark_detached(self.database, id).await?;
        watches::leave(&self.database.session().await?, id).await?;
        links::save_for_import(self.database, id, None).await?;
        Ok(())
    }

    fn notify_command(&self) -> Result<NotifyCommand, ImportError> {
        let program = std::env::current_exe().map_err(ImportError::Program)?;
        let socket = self.storage.service_socket();
        Ok(NotifyCommand { program, socket })
    }

    /// Returns the id of an interrupted import to continue. Fails if the repository is registered or cannot be.
    async fn registered(&self, found: &ImportedRepository, name: &RepoName) -> Result<Option<Uuid>, ImportError> {
        let path = || found.path.clone();
        if found.path.starts_with(&self.storage.root) {
            return Err(ImportError::Hosted(path()));
        }
        let here = repositories::list_of_storage(self.database, self.storage.storage_id).await?;
        if let Some(row) = here.into_iter().find(|row| row.path == found.path.as_os_str().as_bytes()) {
            return match row.state {
                RepositoryState::Creating if row.name == name.as_str() => Ok(Some(row.repository_id)),
                RepositoryState::Creating | RepositoryState::Deleting => Err(ImportError::HalfDone { name: row.name }),
                _ => Err(ImportError::Already { path: path(), name: row.name }),
            };
        }
        let Some(id) = found.id else { return Ok(None) };
        match repositories::find_by_id(self.database, id).await? {
            None if rewinds::is_missing(self.database, id).await? => Ok(None),
            None => Err(ImportError::Foreign { path: path(), id }),
            Some(row) if matches!(row.state, RepositoryState::Detached | RepositoryState::Deleted) => Ok(None),
            Some(row) if row.path == found.path.as_os_str().as_bytes() => {
                Err(ImportError::Already { path: path(), name: row.name })
            }
            Some(row) => Err(ImportError::Copy {
                path: path(),
                name: row.name.clone(),
                elsewhere: String::from_utf8_lossy(&row.path).into_owned(),
            }),
        }
    }

    async fn register(&self, found: &ImportedRepository, name: &RepoName) -> Result<Uuid, ImportError> {
        // A repository that the database has lost keeps its id, which its hook and its receivers know.
        let id = match found.id {
            Some(id) if repositories::find_by_id(self.database, id).await?.is_none() => id,
            _ => Uuid::new_v4(),
        };
        let new = NewRepository {
            repository_id: id,
            name: name.as_str(),
            storage_id: self.storage.storage_id,
            path: found.path.as_os_str().as_bytes(),
            origin: Origin::Imported,
            object_format: found.object_format,
        };
        match repositories::insert_creating(self.database, &new).await? {
            Inserted::Created => Ok(id),
            Inserted::NameTaken => Err(ImportError::NameTaken(name.as_str().to_owned())),
            Inserted::PathTaken => Err(ImportError::HalfDone { name: name.as_str().to_owned() }),
        }
    }

    /// Enables reflogs before reading the refs, so that an update in between is logged.
    async fn take_over(
        &self,
        found: &ImportedRepository,
        id: Uuid,
        notify_command: &NotifyCommand,
        baseline: Baseline,
    ) -> Result<(u64, usize, Hook), ImportError> {
        found.adopt(id).await?;
        let capturer = Capturer::of_command(self.database, &self.storage.root);
        let refs = capturer.baseline(id, baseline).await?;
        let hook = found.install_hook(id, notify_command).await?;
        repositories::mark_active(self.database, id).await?;
        let events = match baseline {
            Baseline::Silent => 0,
            // The server would capture them within a minute, but the caller reports the count.
            Baseline::Told => capturer.capture(id).await.map_or_else(
                |error| {
                    tracing::warn!(%error, "the next scan will capture the refs");
                    0
                },
                |result| result.events,
            ),
        };
        Ok((refs, events, hook))
    }
}

fn name_of(path: &Path, given: Option<&str>) -> Result<RepoName, ImportError> {
    let name = match given {
        Some(given) => given.to_owned(),
        None => path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
    };
    RepoName::parse(&name).map_err(|reason| ImportError::Name { name, reason })
}
