//! Reads the files of a storage or a backup.
//!
//! An account can place links in either, and may be given the copy. Root therefore follows a link only with that
//! account's permissions.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Dir, Mode, OFlags, ResolveFlags, openat, openat2};
use surehook_git::owner::{Owner, Relation};

/// The directory that contains the tree to be copied.
#[derive(Clone)]
pub(super) struct Source {
    directory: PathBuf,
    /// Set only if this process is root.
    account: Option<Owner>,
}

impl Source {
    pub(super) fn new(from: &Path, to: &Path) -> Self {
        let parent = |path: &Path| path.parent().unwrap_or(path).to_owned();
        let mut owners = [to, from].into_iter().filter_map(|path| Owner::of(&parent(path).join(".")).ok());
        Self { directory: parent(from), account: owners.find(|owner| owner.relation() == Relation::Root) }
    }

    /// The names in a directory. A missing directory is empty.
    pub(super) fn list(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        let opened = match self.open(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            opened => opened?,
        };
        let mut names = Vec::new();
        for entry in Dir::new(opened)? {
            names.push(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned());
        }
        names.retain(|name| name != "." && name != "..");
        Ok(names)
    }

    /// The copy is writable: backups are often made read-only, but Git must be able to append to restored reflogs.
    pub(super) fn copy_file(&self, from: &Path, to: &Path) -> io::Result<u64> {
        let mut original = self.open(from)?;
        let metadata = original.metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other(format!("{} is not a regular file", from.display())));
        }
        let mut copy = File::create(to)?;
        copy.set_permissions(Permissions::from_mode((metadata.permissions().mode() & 0o777) | 0o200))?;
        io::copy(&mut original, &mut copy)
    }

    fn open(&self, path: &Path) -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let Some(account) = self.account else { return Ok(rustix::fs::open(path, flags, Mode::empty())?.into()) };
        let directory = File::open(self.directory.join("."))?;
        let relative = path.strip_prefix(&self.directory).map_err(io::Error::other)?;
        match openat2(&directory, relative, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS) {
            Ok(file) => Ok(file.into()),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(error.into()),
            Err(_) => account.act(|| {
                openat(&directory, relative, flags, Mode::empty()).map(File::from).map_err(|error| {
                    io::Error::new(error.kind(), format!("{} cannot read {}: {error}", account.name(), path.display()))
                })
            }),
        }
    }
}
