//! Accesses files as the owner of a directory.
//!
//! A reflog created by root would make the owner's next push fail. Root therefore writes to an imported repository from
//! a short-lived thread that has permanently switched to the owner's account.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, chownat, fstat, openat};
use rustix::process::{Gid, Uid, geteuid};

/// The account that a directory belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The user id.
    pub user: u32,
    /// The group of the directory.
    pub group: u32,
}

/// The relation of this process to an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// It is the owner.
    Same,
    /// It is root, and switches to the owner to write.
    Root,
    /// It is neither: it must not write there.
    Stranger,
}

impl Owner {
    /// The owner of `path`, following symbolic links.
    pub fn of(path: &Path) -> io::Result<Self> {
        let metadata = std::fs::metadata(path)?;
        Ok(Self { user: metadata.uid(), group: metadata.gid() })
    }

    /// The account that this process runs as.
    pub fn of_process() -> Self {
        Self { user: geteuid().as_raw(), group: rustix::process::getegid().as_raw() }
    }

    /// The relation of this process to the owner.
    pub fn relation(self) -> Relation {
        let us = geteuid();
        if us.as_raw() == self.user {
            Relation::Same
        } else if us.is_root() {
            Relation::Root
        } else {
            Relation::Stranger
        }
    }

    /// The account's name, or its id if it has none.
    pub fn name(self) -> String {
        let known = std::fs::read("/etc/passwd").unwrap_or_default();
        let known = String::from_utf8_lossy(&known);
        let named = known.lines().find_map(|line| {
            let mut fields = line.split(':');
            let name = fields.next()?;
            (fields.nth(1)?.parse() == Ok(self.user)).then(|| name.to_owned())
        });
        named.unwrap_or_else(|| format!("user {}", self.user))
    }

    /// Runs blocking work as the owner. Fails with `PermissionDenied` unless this process is the owner or root.
    pub fn act<T: Send>(self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        match self.relation() {
            Relation::Same => work(),
            Relation::Stranger => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                format!("it belongs to {}, and only that account and root may write there", self.name()),
            )),
            Relation::Root => std::thread::scope(|scope| {
                let thread = scope.spawn(|| {
                    self.become_owner()?;
                    work()
                });
                thread.join().unwrap_or_else(|_| Err(io::Error::other("the thread running as the owner panicked")))
            }),
        }
    }

    /// Runs `work` as the owner of `path` if this process is root, and otherwise unchanged. This keeps the owner from
    /// exposing files through surehook, such as another account's objects listed as alternates. Fails if the switch
    /// fails.
    pub fn read<T: Send>(path: &Path, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        match Self::of(path) {
            Ok(owner) if owner.relation() == Relation::Root => owner.act(|| Ok(work())),
            _ => Ok(work()),
        }
    }

    /// Groups come first, because changing them requires root.
    fn become_owner(self) -> io::Result<()> {
        let user = Uid::from_raw(self.user);
        let group = Gid::from_raw(self.group);
        rustix::thread::set_thread_groups(&[])?;
        rustix::thread::set_thread_res_gid(group, group, group)?;
        rustix::thread::set_thread_res_uid(user, user, user)?;
        Ok(())
    }
}

/// If this process is root, gives root's files in `path` to the owner of its parent directory, so that a server running
/// under that account can write to it.
///
/// It uses file descriptors and changes children before their directory. Only root can modify a directory until then,
/// so the owner cannot substitute a link to other files.
pub fn hand_over(path: &Path) -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let (Some(above), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let above = if above.as_os_str().is_empty() { Path::new(".") } else { above };
    let above = openat(CWD, above, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let found = fstat(&above)?;
    let owner = Owner { user: found.st_uid, group: found.st_gid };
    if owner.relation() == Relation::Root { owner.take(above.as_fd(), name) } else { Ok(()) }
}

impl Owner {
    fn take(self, directory: BorrowedFd<'_>, name: impl rustix::path::Arg) -> io::Result<()> {
        let it = openat(directory, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
        let found = fstat(&it)?;
        if FileType::from_raw_mode(found.st_mode) == FileType::Directory {
            let entries = openat(&it, ".", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
            for entry in Dir::read_from(&entries)? {
                let entry = entry?;
                if ![&b"."[..], b".."].contains(&entry.file_name().to_bytes()) {
                    self.take(it.as_fd(), entry.file_name())?;
                }
            }
        } else if found.st_nlink > 1 {
            // A hard link may lead to a file outside the tree.
            return Ok(());
        }
        if found.st_uid != 0 {
            return Ok(());
        }
        let user = Uid::from_raw(self.user);
        let group = Gid::from_raw(self.group);
        Ok(chownat(&it, "", Some(user), Some(group), AtFlags::EMPTY_PATH)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_written_as_the_owner_belong_to_the_owner() {
        let directory = tempfile::tempdir().unwrap();
        let ours = Owner::of(directory.path()).unwrap();
        assert_eq!(ours.relation(), Relation::Same);
        ours.act(|| std::fs::write(directory.path().join("a"), "")).unwrap();
        if geteuid().is_root() {
            let other = Owner { user: 54_321, group: 54_322 };
            std::os::unix::fs::chown(directory.path(), Some(other.user), Some(other.group)).unwrap();
            let owner = Owner::of(directory.path()).unwrap();
            assert_eq!((owner, owner.relation(), owner.name()), (other, Relation::Root, "user 54321".into()));
            owner.act(|| std::fs::write(directory.path().join("b"), "")).unwrap();
            assert_eq!(Owner::of(&directory.path().join("b")).unwrap(), other);
            // This thread has kept its rights, and the owner has only the owner's.
            std::fs::write(directory.path().join("c"), "").unwrap();
            assert_eq!(Owner::of(&directory.path().join("c")).unwrap(), ours);
            let denied = owner.act(|| std::fs::write(directory.path().join("c"), "x")).unwrap_err();
            assert_eq!(denied.kind(), io::ErrorKind::PermissionDenied);
        }
    }
}
