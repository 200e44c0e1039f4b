//! The default branch of a repository, which is the target of `HEAD`. Blocking.
//!
//! `HEAD` is replaced atomically without `HEAD.lock`: git takes that lock during a push to the default branch, and
//! fails the push if it has to wait.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use gix::bstr::{BString, ByteSlice as _};
use gix::refs::FullName;
use parking_lot::Mutex;

use super::backend::Origin;
use crate::owner::Owner;

/// Present in a hosted repository whose default branch was taken from a push.
const AUTOMATIC_FILE: &str = "surehook-head-automatic";
/// Present in a hosted repository whose default branch was set by an operator.
const PINNED_FILE: &str = "surehook-head-pinned";
const INITIAL: &str = "refs/heads/main";
/// Preferred when several branches qualify.
const CONVENTIONAL: [&str; 2] = [INITIAL, "refs/heads/master"];

/// One entry per live [`Creating`]. Its lock also serializes the choice of a branch.
static CREATING: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Keeps other pushes from moving `HEAD` while this one creates its target. Recent versions of git would reject the
/// push with "HEAD has been racily updated".
pub struct Creating(PathBuf);

impl Drop for Creating {
    fn drop(&mut self) {
        let mut creating = CREATING.lock();
        if let Some(index) = creating.iter().position(|repository| *repository == self.0) {
            creating.swap_remove(index);
        }
    }
}

/// Why the default branch was not set.
#[derive(Debug, thiserror::Error)]
pub enum SetHeadError {
    #[error("{0:?} is not a valid branch name")]
    Invalid(String),
    #[error("there is no branch {branch}")]
    Missing { branch: String, existing: Vec<String> },
    #[error("cannot update HEAD")]
    Io(#[from] io::Error),
}

/// Whether the default branch was taken from a push.
pub fn is_automatic(repository: &Path) -> bool {
    repository.join(AUTOMATIC_FILE).exists() && !repository.join(PINNED_FILE).exists()
}

/// Points an unborn `HEAD` of a hosted repository at an existing branch, or else at one of `incoming`: the full names
/// of the branches that a push is about to create, in the client's order.
/// Hold the result until git has ended.
pub fn adopt(repository: &Path, incoming: &[BString]) -> io::Result<Option<Creating>> {
    if unborn_target(repository)?.is_none() || repository.join(PINNED_FILE).exists() {
        return Ok(None);
    }
    let mut creating = CREATING.lock();
    let Some(mut target) = unborn_target(repository)? else { return Ok(None) };
    if !incoming.contains(&target) && !creating.iter().any(|other| other == repository) {
        let existing = branches(repository)?;
        let Some(branch) = preferred(&existing).or_else(|| preferred(incoming)) else { return Ok(None) };
        Owner::of(repository)?.act(|| write_automatic_head(repository, branch))?;
        target.clone_from(branch);
    }
    Ok(incoming.contains(&target).then(|| {
        creating.push(repository.to_owned());
        Creating(repository.to_owned())
    }))
}

/// The full name of a branch that can be the default. It must exist, unless the repository has no branches yet or is
/// still to be created.
pub fn check(repository: Option<&Path>, branch: &str) -> Result<BString, SetHeadError> {
    let branch = branch.strip_prefix("refs/heads/").unwrap_or(branch);
    let target = BString::from(format!("refs/heads/{branch}"));
    if !is_valid(&target) || branch == "HEAD" || branch.starts_with('-') {
        return Err(SetHeadError::Invalid(branch.to_owned()));
    }
    let Some(repository) = repository else { return Ok(target) };
    let existing = Owner::of(repository)?.act(|| branches(repository))?;
    if !existing.is_empty() && !existing.contains(&target) {
        let existing = existing.iter().map(|name| name.to_string().replacen("refs/heads/", "", 1)).collect();
        return Err(SetHeadError::Missing { branch: branch.to_owned(), existing });
    }
    Ok(target)
}

/// Sets the default branch, if it passes [`check`].
pub fn set(repository: &Path, origin: Origin, branch: &str) -> Result<(), SetHeadError> {
    let target = check(Some(repository), branch)?;
    Ok(Owner::of(repository)?.act(|| {
        if origin == Origin::Hosted {
            File::create(repository.join(PINNED_FILE))?;
        }
        write_head(repository, &target)
    })?)
}

/// Points the `HEAD` of a mirror at the upstream's default branch, unless an operator has set one.
pub fn follow(repository: &Path, target: &[u8]) -> io::Result<()> {
    let head = fs::read(repository.join("HEAD"))?;
    if head.strip_prefix(b"ref:").map(<[u8]>::trim_ascii) == Some(target) || repository.join(PINNED_FILE).exists() {
        return Ok(());
    }
    Owner::of(repository)?.act(|| write_head(repository, target))
}

/// The ref that `HEAD` names, if that ref does not exist.
fn unborn_target(repository: &Path) -> io::Result<Option<BString>> {
    let head = fs::read(repository.join("HEAD"))?;
    let Some(target) = head.strip_prefix(b"ref:").map(<[u8]>::trim_ascii) else { return Ok(None) };
    // Every push comes here, so the repository is opened only if the ref is packed or absent.
    let exists = target.to_path().is_ok_and(|loose| repository.join(loose).is_file())
        || open(repository)?.try_find_reference(target.as_bstr()).map_err(io::Error::other)?.is_some();
    Ok((!exists).then(|| target.into()))
}

fn preferred(branches: &[BString]) -> Option<&BString> {
    let conventional = CONVENTIONAL.iter().find_map(|name| branches.iter().find(|branch| *branch == name));
    conventional.or_else(|| branches.iter().find(|branch| is_valid(branch)))
}

fn is_valid(name: &BString) -> bool {
    FullName::try_from(name.as_bstr()).is_ok()
}

fn branches(repository: &Path) -> io::Result<Vec<BString>> {
    let repository = open(repository)?;
    let references = repository.references().map_err(io::Error::other)?;
    let branches = references.local_branches().map_err(io::Error::other)?;
    Ok(branches.flatten().map(|branch| branch.name().as_bstr().to_owned()).collect())
}

fn open(repository: &Path) -> io::Result<gix::Repository> {
    super::open_options().open(repository).map_err(io::Error::other)
}

fn write_automatic_head(repository: &Path, target: &BString) -> io::Result<()> {
    let marker = repository.join(AUTOMATIC_FILE);
    if target != INITIAL {
        File::create(marker)?;
    } else if marker.exists() {
        fs::remove_file(marker)?;
    }
    write_head(repository, target)
}

fn write_head(repository: &Path, target: &[u8]) -> io::Result<()> {
    let head = repository.join("HEAD");
    let mut file = tempfile::Builder::new().prefix("surehook-head.").tempfile_in(repository)?;
    file.write_all(&[b"ref: ", target, b"\n"].concat())?;
    file.as_file().set_permissions(fs::metadata(&head)?.permissions())?;
    file.as_file().sync_all()?;
    file.persist(head)?;
    File::open(repository)?.sync_all()
}
