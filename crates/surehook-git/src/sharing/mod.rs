//! Finds out whether reflogs can lock out an account that pushes. Blocking and read-only.
//!
//! Suppose that two accounts share a repository through `chmod -R g+w`. Both can push, because Git replaces a ref's
//! file, which needs only a writable directory. But Git appends to a reflog. The first pusher creates it with their own
//! group and umask, and Git then rejects the second account's push.
//!
//! | Who can push | A new reflog is writable for all of them |
//! |---|---|
//! | Only the owner, or a group that has only the owner | Always |
//! | A group | With `core.sharedRepository` and setgid directories, or with a default ACL |
//! | Accounts that an ACL names | With a default ACL that names them and the owner |
//! | Everyone | With `core.sharedRepository=0666`, or with a default ACL |

pub(crate) mod acl;
pub(crate) mod obsolete_acl;

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use self::acl::{ACCESS, Acl, DEFAULT, Writer};
use self::obsolete_acl::ObsoleteAcl;
use crate::owner::{Owner, git_command, quoted};

const SETGID: u32 = 0o2000;
const ROOT: Writer = Writer::User(0);
/// The most files and directories that one check inspects in one tree.
const INSPECTED_MAX: usize = 10_000;

/// A repository that more than one account can push to.
pub struct SharedRepository {
    git_dir: PathBuf,
    /// The owner of `refs/heads`.
    owner: Owner,
    pushers: BTreeSet<Writer>,
}

impl SharedRepository {
    /// `None` if only the owner can push.
    pub fn detect(git_dir: &Path) -> Option<Self> {
        let branches = git_dir.join("refs/heads");
        let owner = Owner::of(&branches).ok()?;

        let mut pushers = writers(&branches);
        pushers.extend(writers(&git_dir.join("refs/tags")));
        if pushers.contains(&Writer::Group(owner.group)) && owner.has_private_group() {
            pushers.remove(&Writer::Group(owner.group));
        }

        let has_others = pushers.iter().any(|pusher| ![Writer::User(owner.user), ROOT].contains(pusher));
        has_others.then(|| Self { git_dir: git_dir.to_owned(), owner, pushers })
    }

    /// `None` unless a new reflog can lock out a pusher. `ignored` counts as removed.
    pub(crate) fn at_risk(git_dir: &Path, ignored: Option<&ObsoleteAcl>) -> Option<Self> {
        Self::detect(git_dir).filter(|shared| !shared.shares_new_reflogs(ignored))
    }

    /// The accounts besides the owner and root that own a branch, tag, reflog or, if `checks_objects`, object.
    pub(crate) fn other_writers(&self, checks_objects: bool) -> BTreeSet<u32> {
        // Packs are listed separately, so that many loose objects cannot hide them.
        let objects: &[&str] = if checks_objects { &["objects/pack", "objects"] } else { &[] };
        let trees = ["refs/heads", "refs/tags", "packed-refs", "logs"].iter().chain(objects);
        let files = trees.flat_map(|name| entries(&self.git_dir.join(name)).take(INSPECTED_MAX));
        files.map(|(_, metadata)| metadata.uid()).filter(|user| ![self.owner.user, 0].contains(user)).collect()
    }

    /// Whether every pusher can write to a file or directory.
    pub(crate) fn can_write(&self, path: &Path) -> bool {
        self.admits_all(&writers(path))
    }

    /// Whether a pusher cannot write to an existing reflog, or to one of their directories.
    pub fn has_exclusive_reflog(&self) -> bool {
        log_entries(&self.git_dir).take(INSPECTED_MAX).any(|(path, _)| !self.can_write(&path))
    }

    /// Whether every pusher can create a reflog, and the others can then write to it.
    fn shares_new_reflogs(&self, ignored: Option<&ObsoleteAcl>) -> bool {
        let granted = Acl::of_mode(self.shared_mode());
        let shares_new_files = |directory: &Path, metadata: &Metadata| {
            let default = Acl::read(directory, DEFAULT).filter(|acl| !ignored.is_some_and(|ignored| ignored.is(acl)));
            let group = (metadata.mode() & SETGID != 0).then_some(metadata.gid());
            let inherited = default.as_ref().unwrap_or(&granted).writers(None, group);
            self.can_write(directory) && self.admits_all(&inherited)
        };

        if !self.git_dir.join("logs").is_dir() {
            return fs::metadata(&self.git_dir).is_ok_and(|metadata| shares_new_files(&self.git_dir, &metadata));
        }
        let mut directories = log_entries(&self.git_dir).take(INSPECTED_MAX).filter(|(_, metadata)| metadata.is_dir());
        // Git removes a directory together with its last reflog.
        directories.all(|(path, metadata)| shares_new_files(&path, &metadata) || !path.exists())
    }

    /// The shell command with which root makes existing and new reflogs writable for all pushers.
    pub fn repair_command(&self) -> String {
        let Owner { user, group } = self.owner;
        let as_owner = self.owner.command_prefix();
        let logs = quoted(&self.git_dir.join("logs"));

        // Only `chown` runs as root, and it follows no link.
        let mut steps = vec![format!("{as_owner}mkdir -p {logs}"), format!("chown -hR {user}:{group} {logs}")];

        let is_open_to_all = self.pushers.contains(&Writer::Everyone);
        if is_open_to_all || self.admits_all(&[Writer::Group(group)].into()) {
            let (setting, accounts) = if is_open_to_all { ("0666", "a") } else { ("group", "g") };
            steps.push(format!("{as_owner}chmod -R {accounts}+rwX {logs}"));
            steps.push(format!("(cd / && {as_owner}find {logs} -type d -exec chmod g+s {{}} +)"));
            if !self.admits_all(&Acl::of_mode(self.shared_mode()).writers(None, Some(group))) {
                steps.push(git_command(&self.git_dir, &format!("config core.sharedRepository {setting}")));
            }
        } else {
            let entries = self.pushers.iter().map(|pusher| match pusher {
                Writer::User(id) => format!("u:{id}:rwX,d:u:{id}:rwX"),
                Writer::Group(id) => format!("g:{id}:rwX,d:g:{id}:rwX"),
                Writer::Everyone => "o::rwX,d:o::rwX".to_owned(),
            });
            steps.push(format!("{as_owner}setfacl -R -m {} {logs}", Vec::from_iter(entries).join(",")));
        }
        steps.join(" && ")
    }

    /// Whether `writers` includes all pushers. The owner is taken to be a member of the repository's group.
    fn admits_all(&self, writers: &BTreeSet<Writer>) -> bool {
        let has_group = writers.contains(&Writer::Group(self.owner.group));
        let is_admitted = |pusher: &Writer| {
            writers.contains(pusher) || *pusher == ROOT || (has_group && *pusher == Writer::User(self.owner.user))
        };
        writers.contains(&Writer::Everyone) || self.pushers.iter().all(is_admitted)
    }

    /// The permissions that `core.sharedRepository` gives to a new file, whatever the umask.
    fn shared_mode(&self) -> u32 {
        const KEY: &str = "core.sharedRepository";
        const GROUP: u32 = 0o660;

        let Ok(repository) = crate::open_options().open(&self.git_dir) else { return 0 };
        let config = repository.config_snapshot();
        match config.string(KEY).unwrap_or_default().to_string().as_str() {
            "group" | "all" | "world" | "everybody" | "1" | "2" => GROUP,
            _ if config.boolean(KEY) != Some(true) => 0,
            value => u32::from_str_radix(value, 8).unwrap_or(GROUP),
        }
    }
}

fn log_entries(git_dir: &Path) -> impl Iterator<Item = (PathBuf, Metadata)> {
    entries(&git_dir.join("logs"))
}

/// `root` and its contents, each directory before its entries. Links are left out.
pub(crate) fn entries(root: &Path) -> impl Iterator<Item = (PathBuf, Metadata)> + use<> {
    let mut unvisited = vec![root.to_owned()];
    std::iter::from_fn(move || {
        loop {
            let path = unvisited.pop()?;
            let Ok(metadata) = fs::symlink_metadata(&path) else { continue };
            if metadata.is_dir() {
                unvisited.extend(fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
            }
            if metadata.is_dir() || metadata.is_file() {
                return Some((path, metadata));
            }
        }
    })
}

/// Empty if the file is missing.
fn writers(path: &Path) -> BTreeSet<Writer> {
    let Ok(metadata) = fs::metadata(path) else { return BTreeSet::new() };
    let acl = Acl::read(path, ACCESS).unwrap_or_else(|| Acl::of_mode(metadata.mode()));
    acl.writers(Some(metadata.uid()), Some(metadata.gid()))
}
