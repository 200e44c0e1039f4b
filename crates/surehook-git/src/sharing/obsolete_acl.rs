//! Removes the ACL that release 0.9.0 set on the reflogs of a shared repository. Blocking.
//!
//! That ACL names the repository's group by its id, so `chgrp -R` does not change it. It is the default ACL of `logs`,
//! and every reflog that was created since has inherited it. An ACL with other entries is an administrator's.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use rustix::fs::lremovexattr;
use uuid::Uuid;

use super::acl::{ACCESS, Acl, DEFAULT, FILE_GROUP, FILE_OWNER, MASK, NAMED_GROUP, NAMED_USER, OTHERS};
use super::log_entries;
use crate::owner::Owner;

pub(crate) struct ObsoleteAcl {
    git_dir: PathBuf,
    acl: Acl,
}

impl ObsoleteAcl {
    pub(crate) fn find(git_dir: &Path) -> Option<Self> {
        let acl = Acl::read(&git_dir.join("logs"), DEFAULT)?;
        let [owner, user, group, team, mask, others] = acl.0[..] else { return None };

        let tags = [owner, user, group, team, mask, others].map(|entry| entry.tag);
        let has_its_entries = tags == [FILE_OWNER, NAMED_USER, FILE_GROUP, NAMED_GROUP, MASK, OTHERS]
            && user.permissions == owner.permissions
            && group.permissions == others.permissions;

        // 0.9.0 set none in a repository that has a default ACL of its own.
        let is_ours = has_its_entries && Acl::read(git_dir, DEFAULT).is_none();
        is_ours.then(|| Self { git_dir: git_dir.to_owned(), acl })
    }

    pub(super) fn is(&self, acl: &Acl) -> bool {
        self.acl == *acl
    }

    /// Whether 0.9.0 created `logs`. Only then did it also set the access ACL.
    pub(crate) fn has_created_logs(&self) -> bool {
        self.is_inherited_by(&self.git_dir.join("logs"))
    }

    /// Gives the reflogs to the group of `refs/heads` instead. Call it as the repository's owner. It can be repeated
    /// after a failure, because `logs` itself comes last.
    pub(crate) fn remove(&self) -> io::Result<()> {
        let group = Owner::of(&self.git_dir.join("refs/heads"))?.group;

        for (path, metadata) in Vec::from_iter(log_entries(&self.git_dir)).into_iter().rev() {
            let default = Acl::read(&path, DEFAULT);
            if default.as_ref().is_some_and(|acl| !self.is(acl)) {
                continue;
            }

            let is_own = metadata.uid() == Owner::of_process().user;
            if !is_own {
                if self.is_inherited_by(&path) {
                    self.replace(&path, &metadata, group)?;
                }
                continue;
            }

            if self.is_inherited_by(&path) {
                // The mask remains as the group's permissions.
                lchown(&path, None, Some(group))?;
                lremovexattr(&path, ACCESS)?;
            }
            if default.is_some() {
                lremovexattr(&path, DEFAULT)?;
            }
        }
        Ok(())
    }

    /// Ignores the entries that a file's mode changes.
    fn is_inherited_by(&self, path: &Path) -> bool {
        let fixed_entries = |acl: &Acl| {
            Vec::from_iter(acl.0.iter().copied().filter(|entry| ![FILE_OWNER, MASK, OTHERS].contains(&entry.tag)))
        };
        Acl::read(path, ACCESS).is_some_and(|acl| fixed_entries(&acl) == fixed_entries(&self.acl))
    }

    /// Only its creator can change the ACL of a file or directory, but the repository's owner can replace it.
    fn replace(&self, path: &Path, metadata: &Metadata, group: u32) -> io::Result<()> {
        // Outside `logs`, the copy inherits no ACL.
        let copy = self.git_dir.join(format!("surehook-reflog-{}", Uuid::new_v4()));
        if metadata.is_dir() {
            fs::create_dir(&copy)?;
        } else {
            fs::File::create_new(&copy)?;
        }

        let prepared =
            lchown(&copy, None, Some(group)).and_then(|()| fs::set_permissions(&copy, metadata.permissions()));
        let replaced = prepared.and_then(|()| move_contents(path, &copy)).and_then(|()| fs::rename(&copy, path));
        if replaced.is_err() {
            // A directory that already holds reflogs stays.
            let _ = fs::remove_file(&copy).or_else(|_| fs::remove_dir(&copy));
        }
        replaced
    }
}

/// Moves the entries of a directory, or copies the bytes of a file.
fn move_contents(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        fs::copy(from, to)?;
        return fs::File::open(to)?.sync_all();
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::rename(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}
