//! Creates and deletes hosted repositories below the storage root, each in two steps joined by a rename.
//!
//! The caller updates the database between the steps. After a crash, [`HostedRepositories::leftovers`] lists the
//! unfinished operations.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use surehook_core::blocking;
use surehook_core::files::if_exists;
use uuid::Uuid;

use super::backend::ObjectFormat;
use super::command::{Git, GitError};
use super::lock::LOCK_FILE;
use super::name::RepoName;
use crate::owner::hand_over;

/// The config key that carries a repository's id.
pub const ID_KEY: &str = "surehook.repositoryId";

// Repository names cannot start with a dot, so these never collide with a group.
const NEW_DIRECTORY: &str = ".new";
const GONE_DIRECTORY: &str = ".gone";

/// The repositories below one storage root.
#[derive(Clone, Debug)]
pub struct HostedRepositories {
    root: PathBuf,
    git: Git,
}

/// Why a repository could not be created or deleted.
#[derive(Debug, thiserror::Error)]
pub enum HostedError {
    /// The target path exists.
    #[error("{0:?} already exists")]
    Occupied(PathBuf),
    /// The path does not contain the expected repository.
    #[error("{path:?} is not the repository with the id {expected}")]
    Foreign {
        /// The path.
        path: PathBuf,
        /// The expected id.
        expected: Uuid,
    },
    /// git failed.
    #[error(transparent)]
    Git(#[from] GitError),
    /// The file system failed.
    #[error("{action} {path:?}")]
    Io {
        /// The operation.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// Why it failed.
        #[source]
        source: io::Error,
    },
}

/// A complete repository, synced to disk under a temporary name.
#[derive(Debug)]
#[must_use = "call publish to move it into place"]
pub struct NewRepository {
    id: Uuid,
    path: PathBuf,
}

/// A withdrawn repository whose files still exist.
#[derive(Debug)]
#[must_use = "call erase to delete its files"]
pub struct GoneRepository {
    id: Uuid,
    path: PathBuf,
}

/// Operations that a crash left unfinished.
#[derive(Debug, Default)]
pub struct Leftovers {
    /// Created but not published, and possibly incomplete. Publish those that have a row and discard the others.
    pub new: Vec<NewRepository>,
    /// Withdrawn but not erased.
    pub gone: Vec<GoneRepository>,
}

impl NewRepository {
    /// The repository's id.
    #[must_use]
    pub fn id(&self) -> Uuid {
        self.id
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl GoneRepository {
    /// The repository's id.
    #[must_use]
    pub fn id(&self) -> Uuid {
        self.id
    }
}

impl HostedRepositories {
    /// The repositories below `root`, which must exist.
    #[must_use]
    pub fn new(root: PathBuf, git: Git) -> Self {
        Self { root, git }
    }

    pub fn git(&self) -> &Git {
        &self.git
    }

    /// The path for a repository with this name.
    #[must_use]
    pub fn path(&self, name: &RepoName) -> PathBuf {
        name.path_below(&self.root)
    }

    /// Creates an empty repository under a temporary name and syncs it to disk.
    ///
    /// # Errors
    /// Git or the file system fails. A temporary directory may remain, and the call can be retried.
    pub async fn create(&self, id: Uuid, object_format: ObjectFormat) -> Result<NewRepository, HostedError> {
        self.create_as(id, id, object_format).await
    }

    /// Like [`Self::create`], with the temporary name `id`. Startup discards it if no repository has that id.
    pub async fn create_as(
        &self,
        id: Uuid,
        repository_id: Uuid,
        object_format: ObjectFormat,
    ) -> Result<NewRepository, HostedError> {
        let directory = self.root.join(NEW_DIRECTORY);
        let path = directory.join(format!("{id}.git"));
        let new = path.clone();
        on_storage(move || {
            create_directories(&directory)?;
            remove_all(&new)
        })
        .await?;
        self.git.init_bare(&path, &object_format.to_string()).await?;
        let new = path.clone();
        on_storage(move || {
            write_settings(&new, repository_id)?;
            hand_over(&new).map_err(failed("changing the owner of", &new))?;
            sync_all(&new)
        })
        .await?;
        Ok(NewRepository { id, path })
    }

    /// Moves a new repository into place, durably. Idempotent.
    ///
    /// # Errors
    /// `Occupied` if the path exists. The new repository is then not moved.
    pub async fn publish(&self, new: &NewRepository, name: &RepoName) -> Result<PathBuf, HostedError> {
        let target = self.path(name);
        if !new.path.exists() && self.read_id(&target).await.ok().flatten() == Some(new.id) {
            return Ok(target);
        }
        let from = new.path.clone();
        let to = target.clone();
        on_storage(move || {
            create_directories(parent(&to))?;
            move_to(&from, &to)
        })
        .await?;
        Ok(target)
    }

    /// Deletes a new repository that was not published.
    ///
    /// # Errors
    /// The file system fails.
    pub async fn discard(&self, new: NewRepository) -> Result<(), HostedError> {
        on_storage(move || remove_all(&new.path)).await
    }

    /// Starts a deletion by moving a directory out of the served tree. It must belong to this id, or be absent.
    pub fn withdraw_from(&self, source: &Path, id: Uuid) -> Result<GoneRepository, HostedError> {
        let path = self.root.join(GONE_DIRECTORY).join(format!("{id}.git"));
        if source.exists() {
            create_directories(parent(&path))?;
            move_to(source, &path)?;
        }
        Ok(GoneRepository { id, path })
    }

    /// Completes a deletion. Empty group directories are kept, because a concurrent creation may need them.
    ///
    /// # Errors
    /// The file system fails. The call can be retried.
    pub async fn erase(&self, gone: &GoneRepository) -> Result<(), HostedError> {
        let path = gone.path.clone();
        on_storage(move || remove_all(&path)).await
    }

    /// Lists interrupted creations and deletions. Call it only while no others are in progress.
    ///
    /// # Errors
    /// The storage root cannot be read.
    pub async fn leftovers(&self) -> Result<Leftovers, HostedError> {
        let new = self.root.join(NEW_DIRECTORY);
        let gone = self.root.join(GONE_DIRECTORY);
        on_storage(move || {
            Ok(Leftovers {
                new: list(&new)?.into_iter().map(|(id, path)| NewRepository { id, path }).collect(),
                gone: list(&gone)?.into_iter().map(|(id, path)| GoneRepository { id, path }).collect(),
            })
        })
        .await
    }

    /// Reads the id of the repository at `path`; `None` if it has no valid id.
    ///
    /// # Errors
    /// Its config cannot be read.
    pub async fn read_id(&self, path: &Path) -> Result<Option<Uuid>, GitError> {
        let value = self.git.config_value(path, ID_KEY).await?;
        Ok(value.and_then(|text| Uuid::parse_str(&text).ok()))
    }
}

/// Capture depends on reflogs, so Git must always write them and never expire them. Automatic gc is off because a
/// detached gc would hold the repository lock. Acknowledged pushes must survive a power failure.
fn write_settings(repository: &Path, id: Uuid) -> Result<(), HostedError> {
    let settings = format!(
        "[core]\n\tlogAllRefUpdates = always\n\tfsync = all\n\
         [gc]\n\tauto = 0\n\treflogExpire = never\n\treflogExpireUnreachable = never\n\
         [receive]\n\tautogc = false\n\tadvertisePushOptions = true\n\
         [http]\n\treceivepack = true\n\
         [uploadpack]\n\tallowFilter = true\n\
         [surehook]\n\trepositoryId = {id}\n"
    );
    let config = repository.join("config");
    OpenOptions::new()
        .append(true)
        .open(&config)
        .and_then(|mut file| file.write_all(settings.as_bytes()))
        .map_err(failed("writing", &config))?;
    let lock = repository.join(LOCK_FILE);
    File::create(&lock).map(drop).map_err(failed("creating", &lock))
}

/// Creates a directory and its parents, durably.
pub fn create_directories(directory: &Path) -> Result<(), HostedError> {
    if directory.is_dir() {
        return Ok(());
    }
    create_directories(parent(directory))?;
    match fs::create_dir(directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(failed("creating", directory)(error)),
        Err(_) => {}
        Ok(()) => hand_over(directory).map_err(failed("changing the owner of", directory))?,
    }
    sync(parent(directory))
}

pub fn move_to(from: &Path, to: &Path) -> Result<(), HostedError> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Ok(()) => {}
        Err(Errno::EXIST | Errno::NOTEMPTY) => return Err(HostedError::Occupied(to.to_owned())),
        Err(error) => return Err(failed("moving", from)(error.into())),
    }
    sync(parent(to))?;
    sync(parent(from))
}

fn remove_all(path: &Path) -> Result<(), HostedError> {
    if_exists(fs::remove_dir_all(path)).map(drop).map_err(failed("removing", path))
}

fn sync_all(path: &Path) -> Result<(), HostedError> {
    if path.is_dir() {
        for entry in fs::read_dir(path).map_err(failed("reading", path))? {
            sync_all(&entry.map_err(failed("reading", path))?.path())?;
        }
    }
    sync(path)
}

pub fn sync(path: &Path) -> Result<(), HostedError> {
    File::open(path).and_then(|file| file.sync_all()).map_err(failed("syncing", path))
}

pub fn list(directory: &Path) -> Result<Vec<(Uuid, PathBuf)>, HostedError> {
    let entries = if_exists(fs::read_dir(directory)).map_err(failed("reading", directory))?;
    let mut found = Vec::new();
    for entry in entries.into_iter().flatten() {
        let path = entry.map_err(failed("reading", directory))?.path();
        if let Some(id) = path.file_stem().and_then(|stem| Uuid::parse_str(stem.to_str()?).ok()) {
            found.push((id, path));
        }
    }
    Ok(found)
}

pub fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

pub fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> HostedError {
    let path = path.to_owned();
    move |source| HostedError::Io { action, path, source }
}

/// Runs file operations on a blocking thread.
async fn on_storage<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, HostedError> + Send + 'static,
) -> Result<T, HostedError> {
    blocking::run(work).await.map_err(failed("working on", Path::new("the storage")))?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(directory: &Path) -> HostedRepositories {
        HostedRepositories::new(directory.to_owned(), Git::new(super::super::command::GitSettings::default()))
    }

    #[tokio::test]
    async fn repositories_are_created_and_deleted_in_two_phases() {
        let directory = tempfile::tempdir().unwrap();
        let store = store(directory.path());
        let id = Uuid::new_v4();
        let name = RepoName::parse("group/sub/x").unwrap();
        let new = store.create(id, ObjectFormat::Sha1).await.unwrap();
        assert!(!store.path(&name).exists());
        assert_eq!(store.leftovers().await.unwrap().new[0].id(), id);
        let path = store.publish(&new, &name).await.unwrap();
        assert_eq!(path, directory.path().join("group/sub/x.git"));
        assert_eq!(store.publish(&new, &name).await.unwrap(), path);
        assert_eq!(store.read_id(&path).await.unwrap(), Some(id));
        assert_eq!(store.git.config_value(&path, "core.logAllRefUpdates").await.unwrap().as_deref(), Some("always"));
        assert_eq!(fs::read_to_string(path.join("HEAD")).unwrap(), "ref: refs/heads/main\n");

        let other = store.create(Uuid::new_v4(), ObjectFormat::Sha256).await.unwrap();
        assert!(matches!(store.publish(&other, &name).await, Err(HostedError::Occupied(_))));
        store.discard(other).await.unwrap();

        let gone = store.withdraw_from(&path, id).unwrap();
        assert!(!path.exists());
        assert_eq!(store.leftovers().await.unwrap().gone[0].id(), id);
        let again = store.withdraw_from(&path, id).unwrap();
        store.erase(&gone).await.unwrap();
        store.erase(&again).await.unwrap();
        let left = store.leftovers().await.unwrap();
        assert!(left.new.is_empty() && left.gone.is_empty());
    }

    #[tokio::test]
    async fn files_created_by_root_belong_to_the_storage_owner() {
        use std::os::unix::fs::MetadataExt as _;
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        std::os::unix::fs::chown(directory.path(), Some(54_321), Some(54_322)).unwrap();
        let store = store(directory.path());
        let new = store.create(Uuid::new_v4(), ObjectFormat::Sha1).await.unwrap();
        let path = store.publish(&new, &RepoName::parse("group/x").unwrap()).await.unwrap();
        for made in [parent(&path), &path, &path.join("config"), &path.join("objects/pack"), &path.join(LOCK_FILE)] {
            let metadata = fs::metadata(made).unwrap();
            assert_eq!((metadata.uid(), metadata.gid()), (54_321, 54_322), "{}", made.display());
        }
    }

    #[tokio::test]
    async fn config_values_can_be_set_and_unset() {
        let directory = tempfile::tempdir().unwrap();
        let store = store(directory.path());
        let new = store.create(Uuid::new_v4(), ObjectFormat::Sha1).await.unwrap();
        assert_eq!(store.git.config_value(&new.path, "surehook.test").await.unwrap(), None);
        store.git.set_config_value(&new.path, "surehook.test", "-x y").await.unwrap();
        assert_eq!(store.git.config_value(&new.path, "surehook.test").await.unwrap().as_deref(), Some("-x y"));
        store.git.unset_config_value(&new.path, "surehook.test").await.unwrap();
        store.git.unset_config_value(&new.path, "surehook.test").await.unwrap();
        assert_eq!(store.git.config_value(&new.path, "surehook.test").await.unwrap(), None);
    }
}
