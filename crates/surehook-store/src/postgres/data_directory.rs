//! Decides which account owns a data directory that root creates. Everything inside it follows that owner, with an
//! external database too.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, lchown};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::geteuid;
use surehook_git::owner::{Owner, Relation};

use super::account::{Account, accounts};

/// The account that the packages create.
const SERVICE_ACCOUNT: &str = "surehook";

/// If this process is root, the unprivileged account that owns `data`, or that will own it once it is created.
pub fn account_of(data: &Path) -> Option<Owner> {
    let data = std::path::absolute(data).ok()?;
    let by_home = || find_account(|account| account.name == SERVICE_ACCOUNT && account.home == data);
    let owner = Owner::of(&data).ok().or_else(|| enclosing_account(&data)).or_else(by_home);
    owner.filter(|owner| owner.relation() == Relation::Root)
}

/// Creates a missing data directory if it is meant for [an account](account_of). Otherwise the caller creates it.
pub fn create_for_account(data: &Path) -> io::Result<()> {
    match account_of(data) {
        Some(owner) if !data.exists() => create(&std::path::absolute(data)?, owner),
        _ => Ok(()),
    }
}

/// Gives a missing or empty data directory to an account before root restores `backup` into it. `recorded` names the
/// account that owned the original, which 0.1.0 did not record.
pub fn create_for_restore(data: &Path, backup: &Path, recorded: Option<&str>) -> io::Result<()> {
    if !geteuid().is_root() || account_of(data).is_some() || !is_unused(data) {
        return create_for_account(data);
    }
    let backup_user = Owner::of(backup)?.user;
    let owner = find_account(|account| Some(account.name.as_str()) == recorded)
        .or_else(|| find_account(|account| account.name == SERVICE_ACCOUNT))
        .or_else(|| find_account(|account| recorded.is_none() && account.user == backup_user));
    let data = data.canonicalize().or_else(|_| std::path::absolute(data))?;
    owner.map_or(Ok(()), |owner| create(&data, owner))
}

/// Creates the missing ancestors of `path` so that other accounts can enter them, whatever the umask.
pub(super) fn create_parents(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|parent| !parent.exists()) else { return Ok(()) };
    create_parents(parent)?;
    fs::create_dir_all(parent)?;
    if geteuid().is_root() { fs::set_permissions(parent, Permissions::from_mode(0o755)) } else { Ok(()) }
}

/// Like `create_parents`, but root creates them as the account that owns the enclosing directory.
pub fn create_parents_for_account(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    match path.parent().and_then(enclosing_account).filter(|_| geteuid().is_root()) {
        Some(owner) => owner.act(|| create_parents(&path)),
        None => create_parents(&path),
    }
}

fn create(data: &Path, owner: Owner) -> io::Result<()> {
    let create_private = || DirBuilder::new().recursive(true).mode(0o700).create(data);
    if enclosing_account(data) == Some(owner) {
        return owner.act(create_private);
    }
    create_parents(data)?;
    create_private()?;
    lchown(data, Some(owner.user), Some(owner.group))
}

/// The owner of the nearest existing ancestor, unless it is root or the directory is shared.
fn enclosing_account(data: &Path) -> Option<Owner> {
    let ancestor = data.ancestors().find(|ancestor| ancestor.exists())?;
    Owner::of(ancestor).ok().filter(|owner| owner.user != 0 && !is_shared(ancestor))
}

/// Whether all accounts create files in the directory, as in `/tmp`.
fn is_shared(directory: &Path) -> bool {
    fs::metadata(directory).is_ok_and(|found| Mode::from_raw_mode(found.mode()).contains(Mode::SVTX))
}

fn is_unused(data: &Path) -> bool {
    match fs::read_dir(data) {
        Ok(entries) => !is_shared(data) && entries.flatten().all(|entry| entry.file_name() == "lost+found"),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

fn find_account(matches: impl Fn(&Account) -> bool) -> Option<Owner> {
    let account = accounts().into_iter().find(|account| account.user != 0 && matches(account))?;
    Some(Owner { user: account.user, group: account.group })
}
