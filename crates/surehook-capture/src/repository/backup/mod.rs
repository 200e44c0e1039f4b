//! Copies a storage's repositories while they are in use.
//!
//! The copy must never contain a ref without its objects. Git writes objects first and refs last, so the copy uses the
//! reverse order: loose refs, packed refs (a ref that is being packed is in one or the other), reflogs, then everything
//! else. Objects that arrive meanwhile are harmless. The repository's lock keeps maintenance from deleting files.
//!
//! The database is dumped before the copy, because capture handles refs that are newer than their cursors. The opposite
//! order would restore events whose commits are missing.

pub mod coverage;
mod source;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use surehook_git::lock::{self, LOCK_FILE, Locked};

use self::source::Source;

/// Copied first, in this order.
const FIRST: [&str; 3] = ["refs", "packed-refs", "logs"];
/// How long to wait for a repository's maintenance to finish.
const MAINTENANCE_WAIT_MAX: Duration = Duration::from_secs(600);

/// Totals of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Copied {
    /// The number of repositories.
    pub repositories: u64,
    /// The number of files, including those outside repositories.
    pub files: u64,
    /// The total size of the files.
    pub bytes: u64,
}

/// Copies a storage that may be in use to the new directory `to`. After an error the copy is unusable.
pub async fn copy_storage(from: &Path, to: &Path) -> io::Result<Copied> {
    let mut copied = Copied::default();
    let source = Source::new(from, to);
    // The directory does not exist until the first repository is created.
    let root = from.canonicalize().unwrap_or_else(|_| from.to_owned());
    let mut directories = vec![(from.to_owned(), to.to_owned())];
    while let Some((from, to)) = directories.pop() {
        fs::create_dir_all(&to)?;
        for name in source.list(&from)? {
            let path = from.join(&name);
            let target = to.join(&name);
            if !is_directory(&path, &root) {
                copied.file(&source, &path, &target)?;
            } else if path.join("HEAD").exists() && path.join("objects").is_dir() {
                copied.repository(source.clone(), path, target).await?;
            } else if !name.as_encoded_bytes().starts_with(b".") {
                // Hidden directories hold repositories that are being created or deleted.
                directories.push((path, target));
            }
        }
    }
    rustix::fs::syncfs(File::open(to)?)?;
    Ok(copied)
}

/// Copies one repository to the new directory `to`.
pub(crate) async fn copy_repository(from: &Path, to: &Path) -> io::Result<()> {
    Copied::default().repository(Source::new(from, to), from.to_owned(), to.to_owned()).await
}

impl Copied {
    async fn repository(&mut self, source: Source, from: std::path::PathBuf, to: std::path::PathBuf) -> io::Result<()> {
        let Locked::Held(lock) = lock::shared(&from, MAINTENANCE_WAIT_MAX).await? else {
            return Err(io::Error::new(
                ErrorKind::ResourceBusy,
                format!("timed out waiting for maintenance of {}", from.display()),
            ));
        };
        let mut copied = *self;
        let root = from.canonicalize()?;
        *self = surehook_core::blocking::run(move || {
            let _lock = lock;
            fs::create_dir_all(&to)?;
            for name in FIRST {
                copied.any(&source, &root, &from.join(name), &to.join(name))?;
            }
            for name in source.list(&from)? {
                if !FIRST.iter().any(|first| name == *first) && name != LOCK_FILE {
                    copied.any(&source, &root, &from.join(&name), &to.join(name))?;
                }
            }
            truncate_partial_lines(&to.join("logs"))?;
            copied.repositories += 1;
            io::Result::Ok(copied)
        })
        .await??;
        Ok(())
    }

    /// Copies a file or a directory tree, if it exists.
    fn any(&mut self, source: &Source, root: &Path, from: &Path, to: &Path) -> io::Result<()> {
        if !is_directory(from, root) {
            return self.file(source, from, to);
        }
        fs::create_dir_all(to)?;
        for name in source.list(from)? {
            self.any(source, root, &from.join(&name), &to.join(&name))?;
        }
        Ok(())
    }

    fn file(&mut self, source: &Source, from: &Path, to: &Path) -> io::Result<()> {
        // A lock belongs to a running git process. In the copy it would block its ref forever.
        if from.extension().is_some_and(|extension| extension == "lock") {
            return Ok(());
        }
        let bytes = match fs::symlink_metadata(from) {
            Ok(metadata) if metadata.is_symlink() => {
                fs::read_link(from).and_then(|target| std::os::unix::fs::symlink(target, to)).map(|()| 0)
            }
            Ok(_) => source.copy_file(from, to),
            Err(error) => Err(error),
        };
        match bytes {
            Ok(bytes) => {
                self.files += 1;
                self.bytes += bytes;
                Ok(())
            }
            // Removed or renamed since it was listed: a temporary file, or a ref that has been packed.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Whether `path` is a directory or a link to one outside `root`, such as on another volume. A link to a directory that
/// is copied anyway stays a link.
fn is_directory(path: &Path, root: &Path) -> bool {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_symlink() => path
            .canonicalize()
            .is_ok_and(|target| target.is_dir() && !target.starts_with(root) && !root.starts_with(target)),
        found => found.is_ok_and(|metadata| metadata.is_dir()),
    }
}

/// Truncates a partially written last line of each reflog, because git would append to it.
fn truncate_partial_lines(log: &Path) -> io::Result<()> {
    let Ok(metadata) = fs::symlink_metadata(log) else { return Ok(()) };
    if metadata.is_dir() {
        return fs::read_dir(log)?.try_for_each(|entry| truncate_partial_lines(&entry?.path()));
    }
    // A link's target may be outside the copy.
    if metadata.is_symlink() {
        return Ok(());
    }
    let mut file = File::from(rustix::fs::open(log, OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?);
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let whole = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    if whole < bytes.len() {
        file.set_len(whole as u64)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn backups_omit_partial_lines_locks_and_temporary_files() {
        let directory = tempfile::tempdir().unwrap();
        let from = directory.path().join("from");
        let to = directory.path().join("to");
        let repository = from.join("group/app.git");
        for name in ["objects/ab", "refs/heads", "logs/refs/heads"] {
            fs::create_dir_all(repository.join(name)).unwrap();
        }
        fs::create_dir_all(from.join(".new/half.git")).unwrap();
        for (name, text) in [
            ("HEAD", "ref: refs/heads/main\n"),
            ("objects/ab/cd", "object"),
            ("refs/heads/main", "abcd\n"),
            ("refs/heads/main.lock", ""),
            ("logs/refs/heads/main", "a line\nhalf a li"),
            ("surehook.lock", ""),
        ] {
            fs::write(repository.join(name), text).unwrap();
        }
        fs::write(from.join("storage-id"), "id\n").unwrap();
        let elsewhere = directory.path().join("another volume");
        fs::rename(&repository, &elsewhere).unwrap();
        std::os::unix::fs::symlink(&elsewhere, &repository).unwrap();
        std::os::unix::fs::symlink(".", from.join("group/current")).unwrap();
        let copied = copy_storage(&from, &to).await.unwrap();
        assert_eq!((copied.repositories, copied.files), (1, 6));
        let copy = to.join("group/app.git");
        assert_eq!(fs::read_to_string(copy.join("logs/refs/heads/main")).unwrap(), "a line\n");
        assert_eq!(fs::read_to_string(copy.join("refs/heads/main")).unwrap(), "abcd\n");
        assert!(!copy.join("refs/heads/main.lock").exists() && !to.join(".new").exists());
    }
}
