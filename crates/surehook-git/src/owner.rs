//! Accesses files as the owner of a directory.
//!
//! A reflog created by root would make the owner's next push fail. Root therefore writes to an imported repository from
//! a short-lived thread that has permanently switched to the owner's account.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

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
        self.account().map_or_else(|| format!("user {}", self.user), |account| account.name)
    }

    /// The account's home directory, if `/etc/passwd` has it.
    pub(crate) fn home(self) -> Option<PathBuf> {
        self.account()?.home
    }

    fn account(self) -> Option<Entry> {
        read_entries("/etc/passwd").into_iter().find(|entry| entry.id == self.user)
    }

    /// Whether the group is the user's primary group, and has no other member. Many systems give such users the umask 002.
    pub(crate) fn has_private_group(self) -> bool {
        self.is_alone_in_group(&read_entries("/etc/passwd"), &read_entries("/etc/group"))
    }

    fn is_alone_in_group(self, accounts: &[Entry], groups: &[Entry]) -> bool {
        let account = accounts.iter().find(|account| account.id == self.user);
        let group = groups.iter().find(|group| group.id == self.group);
        let is_primary_of = |account: &Entry| account.membership.parse() == Ok(self.group);
        if accounts.iter().any(|other| other.id != self.user && is_primary_of(other)) {
            return false;
        }

        match (account, group) {
            (Some(account), Some(group)) => {
                let lists_others = group.membership.split(',').any(|name| !name.is_empty() && name != account.name);
                is_primary_of(account) && !lists_others
            }
            // The members are unknown for the ids of a container or a directory service. A private group has its user's.
            (_, None) => self.user == self.group,
            (None, Some(group)) => self.user == self.group && group.membership.is_empty(),
        }
    }

    /// The words with which root runs a shell command as this account. They do not depend on this process's account,
    /// because anybody may read a message.
    pub(crate) fn command_prefix(self) -> String {
        match self.account().filter(|account| account.membership.parse() == Ok(self.group)) {
            _ if self.user == 0 && self.group == 0 => String::new(),
            Some(Entry { name, .. }) if Path::new("/usr/bin/sudo").exists() => format!("sudo -u {name} "),
            // Unlike sudo, this accepts any group, and an id without an account, as in a container's volume.
            _ => format!("setpriv --reuid={} --regid={} --clear-groups ", self.user, self.group),
        }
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

/// A shell command that runs git as the owner of a repository. Use it for all advice that writes there: root would
/// leave files that the owner cannot change.
pub fn git_command(git_dir: &Path, arguments: &str) -> String {
    let as_owner = Owner::of(git_dir).map(Owner::command_prefix).unwrap_or_default();
    // With `safe.bareRepository=explicit`, git refuses a bare repository that is only its working directory.
    format!("{as_owner}git --git-dir={} {arguments}", quoted(git_dir))
}

/// Quotes a path as one shell word.
pub(crate) fn quoted(path: &Path) -> String {
    format!("'{}'", path.to_string_lossy().replace('\'', r"'\''"))
}

/// A line of `/etc/passwd` or `/etc/group`.
struct Entry {
    name: String,
    id: u32,
    /// The id of an account's primary group, or the names of a group's other members.
    membership: String,
    /// Only for an account.
    home: Option<PathBuf>,
}

fn read_entries(path: &str) -> Vec<Entry> {
    parse_entries(&String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()))
}

fn parse_entries(text: &str) -> Vec<Entry> {
    let parse = |line: &str| {
        let [name, _, id, membership, ..] = Vec::from_iter(line.split(':'))[..] else { return None };
        let home = line.split(':').nth(5).map(PathBuf::from);
        Some(Entry { name: name.to_owned(), id: id.parse().ok()?, membership: membership.to_owned(), home })
    };
    text.lines().filter_map(parse).collect()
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
    fn a_group_is_private_if_no_other_account_is_known_to_be_in_it() {
        let accounts = parse_entries("ann:x:1:1\ngit:x:2:2\nbob:x:3:100\neve:x:4:100\nci:x:5:50");
        let groups = parse_entries("ann:x:1:ann\ngit:x:2:ann\nusers:x:100:\nbuild:x:50:\nteam:x:60:ann");
        for (case, user, group, is_private) in [
            ("the user's own group", 1, 1, true),
            ("a primary group with another name", 5, 50, true),
            ("a container's user", 900, 900, true),
            ("a group that lists another member", 2, 2, false),
            ("the primary group of two users", 3, 100, false),
            ("a team that is about to grow", 1, 60, false),
            ("a group of a directory service", 1, 900, false),
        ] {
            assert_eq!(Owner { user, group }.is_alone_in_group(&accounts, &groups), is_private, "{case}");
        }
    }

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
