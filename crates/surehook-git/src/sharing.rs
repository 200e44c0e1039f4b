//! Keeps reflogs writable for every account that can push. Blocking.
//!
//! Suppose that two accounts share a repository through `chmod -R g+w`, without `core.sharedRepository`. Both can push,
//! because Git replaces a ref's file, which needs only a writable directory. But Git appends to a reflog. The first
//! pusher creates it with their umask, and Git then rejects the second account's push.
//!
//! A default ACL takes the place of the umask. That of `logs` grants the access that `refs/heads` already grants.
//! `core.sharedRepository` would also change the modes of objects and refs, so only an operator sets that.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};
use rustix::io::Errno;

use crate::owner::{Owner, git_command, quoted};

const ACCESS_ACL: &str = "system.posix_acl_access";
const DEFAULT_ACL: &str = "system.posix_acl_default";
const GROUP_WRITE: u32 = 0o020;
const OTHER_WRITE: u32 = 0o002;
/// The reflogs and directories that are inspected in one repository.
const INSPECTED: usize = 10_000;

/// A repository whose branches other accounts than its owner can update.
pub struct SharedRepository {
    git_dir: PathBuf,
    /// The owner of `refs/heads`.
    owner: Owner,
    /// The mode of `refs/heads`.
    mode: u32,
}

impl SharedRepository {
    /// `None` if only the owner can push.
    pub fn detect(git_dir: &Path) -> Option<Self> {
        let branches = git_dir.join("refs/heads");
        let metadata = fs::metadata(&branches).ok()?;
        let owner = Owner { user: metadata.uid(), group: metadata.gid() };
        let mode = metadata.mode();

        // With an ACL, the group's bits stand for all the accounts that it names.
        let has_others = || read_acl(&branches, ACCESS_ACL).is_ok() || !owner.has_private_group();
        let is_shared = mode & OTHER_WRITE != 0 || (mode & GROUP_WRITE != 0 && has_others());
        is_shared.then(|| Self { git_dir: git_dir.to_owned(), owner, mode })
    }

    /// Makes future reflogs writable for all who can push. Call it as the owner. Idempotent.
    ///
    /// # Errors
    /// If only an operator can do that, nothing is changed, and the error has the command.
    pub(crate) fn prepare_reflogs(&self) -> io::Result<()> {
        if self.shares_new_files() {
            return Ok(());
        }

        let acl = match read_acl(&self.git_dir.join("refs/heads"), ACCESS_ACL) {
            _ if self.has_exclusive_reflog() => return Err(self.refusal()),
            Ok(acl) => acl,
            Err(Errno::NODATA) => self.acl_of_mode(),
            // The file system has no ACLs.
            Err(_) => return Err(self.refusal()),
        };

        let logs = self.git_dir.join("logs");
        if !logs.exists() {
            fs::create_dir(&logs)?;
            if lsetxattr(&logs, ACCESS_ACL, &acl, XattrFlags::empty()).is_err() {
                fs::remove_dir(&logs)?;
                return Err(self.refusal());
            }
        }

        for (directory, _) in self.log_entries().iter().filter(|(_, metadata)| metadata.is_dir()) {
            match lsetxattr(directory, DEFAULT_ACL, &acl, XattrFlags::empty()) {
                // Another account has created this directory, and has left it writable for the others.
                Ok(()) | Err(Errno::PERM) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Whether a reflog excludes some who can push, or the first one will depend on its creator's umask.
    pub fn may_reject_pushes(&self) -> bool {
        if self.git_dir.join("logs").exists() { self.has_exclusive_reflog() } else { !self.shares_new_files() }
    }

    /// The shell command with which root shares the existing reflogs, and makes Git share new ones.
    pub fn repair_command(&self) -> String {
        let Owner { user, group } = self.owner;
        let (setting, accounts) = if self.is_open_to_all() { ("0666", "a") } else { ("group", "g") };
        let as_owner = self.owner.command_prefix();
        let logs = quoted(&self.git_dir.join("logs"));

        // Only `chown` runs as root, and it follows no link.
        [
            git_command(&self.git_dir, &format!("config core.sharedRepository {setting}")),
            format!("{as_owner}mkdir -p {logs}"),
            format!("chown -hR {user}:{group} {logs}"),
            format!("{as_owner}chmod -R {accounts}+rwX {logs}"),
            format!("(cd / && {as_owner}find {logs} -type d -exec chmod g+s {{}} +)"),
        ]
        .join(" && ")
    }

    fn refusal(&self) -> io::Error {
        io::Error::other(format!(
            "several accounts can push, and Git would reject those who cannot write a reflog; as root, first run `{}`",
            self.repair_command()
        ))
    }

    fn is_open_to_all(&self) -> bool {
        self.mode & OTHER_WRITE != 0
    }

    /// Whether an operator has already replaced the umask, with a default ACL or `core.sharedRepository`.
    fn shares_new_files(&self) -> bool {
        if read_acl(&self.git_dir, DEFAULT_ACL).is_ok() {
            return true;
        }
        let Ok(repository) = crate::open_options().open(&self.git_dir) else { return false };
        let config = repository.config_snapshot();
        let key = "core.sharedRepository";
        config.boolean(key).unwrap_or_else(|| config.string(key).is_some_and(|value| value != "umask"))
    }

    /// Whether some who can push cannot write an existing reflog, or one of their directories.
    fn has_exclusive_reflog(&self) -> bool {
        self.log_entries().iter().any(|(path, metadata)| !self.is_writable_for_all(path, metadata))
    }

    fn is_writable_for_all(&self, path: &Path, metadata: &Metadata) -> bool {
        if metadata.mode() & OTHER_WRITE != 0 {
            return true;
        }
        !self.is_open_to_all()
            && metadata.mode() & GROUP_WRITE != 0
            && (metadata.gid() == self.owner.group || read_acl(path, ACCESS_ACL).is_ok())
    }

    /// The directory `logs` and its contents. Links are not followed.
    fn log_entries(&self) -> Vec<(PathBuf, Metadata)> {
        let mut found = Vec::new();
        let mut unvisited = vec![self.git_dir.join("logs")];
        while let Some(path) = unvisited.pop().filter(|_| found.len() < INSPECTED) {
            let Ok(metadata) = fs::symlink_metadata(&path) else { continue };
            if metadata.is_dir() {
                let entries = fs::read_dir(&path).into_iter().flatten().flatten();
                unvisited.extend(entries.take(INSPECTED).map(|entry| entry.path()));
            }
            found.push((path, metadata));
        }
        found
    }

    /// The mode of `refs/heads` as an ACL, in the kernel's format. It names the owner and the group, because a new file
    /// gets those of its creator.
    fn acl_of_mode(&self) -> Vec<u8> {
        const VERSION: u32 = 2;
        const NO_ID: u32 = u32::MAX;

        let [user, group, other] = [6, 3, 0].map(|shift| u16::try_from((self.mode >> shift) & 0o7).unwrap_or_default());
        let entries = [
            (AclTag::Creator, user, NO_ID),
            (AclTag::User, user, self.owner.user),
            (AclTag::CreatorsGroup, other, NO_ID),
            (AclTag::Group, group, self.owner.group),
            (AclTag::Mask, user | group | other, NO_ID),
            (AclTag::Other, other, NO_ID),
        ];

        let mut bytes = VERSION.to_le_bytes().to_vec();
        for (tag, permissions, id) in entries {
            bytes.extend((tag as u16).to_le_bytes());
            bytes.extend(permissions.to_le_bytes());
            bytes.extend(id.to_le_bytes());
        }
        bytes
    }
}

/// Gives a new file to `group` instead of its creator's primary group. Does nothing if the creator is no member.
pub(crate) fn share_with_group(path: &Path, group: u32) {
    if let Some(creator) = Owner::of(path).ok().filter(|creator| creator.group != group) {
        let _ = creator.act(|| std::os::unix::fs::lchown(path, None, Some(group)));
    }
}

/// Whom an entry of an ACL applies to. The kernel requires this order.
#[repr(u16)]
enum AclTag {
    Creator = 0x01,
    User = 0x02,
    CreatorsGroup = 0x04,
    Group = 0x08,
    Mask = 0x10,
    Other = 0x20,
}

/// Fails with `NODATA` if the file has only a mode.
fn read_acl(path: &Path, name: &str) -> Result<Vec<u8>, Errno> {
    let mut acl = Vec::<u8>::new();
    // An empty buffer asks for the length.
    let length = lgetxattr(path, name, &mut acl[..])?;
    acl.resize(length, 0);
    lgetxattr(path, name, &mut acl[..])?;
    Ok(acl)
}
