//! Reads POSIX ACLs, and keeps the access to a file that surehook replaces or adds. Blocking.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, lremovexattr, lsetxattr};

use crate::owner::Owner;

/// The attribute that decides who can access a file.
pub(super) const ACCESS: &str = "system.posix_acl_access";
/// The attribute of a directory that replaces the umask for its new files.
pub(super) const DEFAULT: &str = "system.posix_acl_default";

pub(super) const FILE_OWNER: u16 = 0x01;
pub(super) const NAMED_USER: u16 = 0x02;
pub(super) const FILE_GROUP: u16 = 0x04;
pub(super) const NAMED_GROUP: u16 = 0x08;
pub(super) const MASK: u16 = 0x10;
pub(super) const OTHERS: u16 = 0x20;

const WRITE: u16 = 0o2;
const VERSION: [u8; 4] = 2_u32.to_le_bytes();
const ENTRY_BYTES: usize = 8;
/// The kernel's limit for an attribute.
const BYTES_MAX: usize = 64 * 1024;

/// Accounts that may write to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Writer {
    User(u32),
    Group(u32),
    Everyone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AclEntry {
    pub(super) tag: u16,
    pub(super) permissions: u16,
    /// Only for a named user or group.
    id: u32,
}

/// The entries, in the order of their tags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Acl(pub(super) Vec<AclEntry>);

impl Acl {
    /// `None` if the file or its file system has no such ACL.
    pub(super) fn read(path: &Path, attribute: &str) -> Option<Self> {
        // This fails for most files, which then need no buffer.
        getxattr(path, attribute, &mut [0_u8; 0][..]).ok()?;
        let mut bytes = vec![0; BYTES_MAX];
        let length = getxattr(path, attribute, &mut bytes[..]).ok()?;

        let (entries, _) = bytes[..length].strip_prefix(&VERSION)?.as_chunks::<ENTRY_BYTES>();
        let parse = |entry: &[u8; ENTRY_BYTES]| AclEntry {
            tag: u16::from_le_bytes([entry[0], entry[1]]),
            permissions: u16::from_le_bytes([entry[2], entry[3]]),
            id: u32::from_le_bytes([entry[4], entry[5], entry[6], entry[7]]),
        };
        Some(Self(entries.iter().map(parse).collect()))
    }

    /// The ACL that grants the same as a mode.
    pub(super) fn of_mode(mode: u32) -> Self {
        let entry = |(tag, shift): (u16, u32)| AclEntry { tag, permissions: ((mode >> shift) & 0o7) as u16, id: 0 };
        Self([(FILE_OWNER, 6), (FILE_GROUP, 3), (OTHERS, 0)].map(entry).to_vec())
    }

    /// Who can write to a file that has this ACL. Its user or group is `None` if that depends on who creates it.
    pub(super) fn writers(&self, user: Option<u32>, group: Option<u32>) -> BTreeSet<Writer> {
        let is_masked = self.0.iter().any(|entry| entry.tag == MASK && entry.permissions & WRITE == 0);
        let writer = |entry: &AclEntry| match entry.tag {
            FILE_OWNER => user.map(Writer::User),
            OTHERS => Some(Writer::Everyone),
            _ if is_masked => None,
            NAMED_USER => Some(Writer::User(entry.id)),
            FILE_GROUP => group.map(Writer::Group),
            NAMED_GROUP => Some(Writer::Group(entry.id)),
            _ => None,
        };
        self.0.iter().filter(|entry| entry.permissions & WRITE != 0).filter_map(writer).collect()
    }

    fn set_access(&self, path: &Path) -> io::Result<()> {
        let mut bytes = VERSION.to_vec();
        for entry in &self.0 {
            bytes.extend(entry.tag.to_le_bytes());
            bytes.extend(entry.permissions.to_le_bytes());
            bytes.extend(entry.id.to_le_bytes());
        }
        Ok(lsetxattr(path, ACCESS, &bytes, XattrFlags::empty())?)
    }
}

/// Everything but the owner that decides who can access a file.
#[derive(PartialEq, Eq)]
pub(crate) struct FileAccess {
    group: u32,
    permissions: Permissions,
    /// With an ACL, the mode's bits for the group are only a mask. Copied alone, they would grant too much.
    acl: Option<Acl>,
}

impl FileAccess {
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        let metadata = fs::metadata(path)?;
        Ok(Self { group: metadata.gid(), permissions: metadata.permissions(), acl: Acl::read(path, ACCESS) })
    }

    pub(crate) fn has_acl(&self) -> bool {
        self.acl.is_some()
    }

    /// Restores the access to a file that Git has replaced. Only the repository's owner acts, because it may be a link.
    pub(crate) fn restore(&self, git_dir: &Path, path: &Path) -> io::Result<()> {
        if Self::of(path)? == *self {
            return Ok(());
        }
        Owner::of(git_dir)?.act(|| self.apply_to(path))
    }

    /// Gives the same access to another file. Call it as that file's owner, who can only choose among their own groups.
    pub(crate) fn apply_to(&self, path: &Path) -> io::Result<()> {
        let _ = lchown(path, None, Some(self.group));
        match &self.acl {
            Some(acl) => acl.set_access(path)?,
            None if Acl::read(path, ACCESS).is_some() => lremovexattr(path, ACCESS)?,
            None => {}
        }
        fs::set_permissions(path, self.permissions.clone())
    }
}
