//! The default branch of a repository, which is the target of `HEAD`. Blocking.
//!
//! `HEAD` is replaced atomically without `HEAD.lock`: git takes that lock during a push to the default branch, and
//! fails the push if it has to wait.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use gix::bstr::{BString, ByteSlice as _};
use gix::refs::FullName;

use super::backend::Origin;
use crate::owner::Owner;

/// Present in a hosted repository whose default branch was taken from a push.
const AUTOMATIC_FILE: &str = "surehook-head-automatic";
/// Present in a hosted repository whose default branch was set by an operator.
const PINNED_FILE: &str = "surehook-head-pinned";
const INITIAL: &str = "refs/heads/main";
/// Preferred when several branches qualify.
const CONVENTIONAL: [&str; 2] = [INITIAL, "refs/heads/master"];

/// Serializes first pushes, so that one cannot move `HEAD` off the branch that another has just created.
static ADOPTING: Mutex<()> = Mutex::new(());

/// Why the default branch was not set.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetHeadError {
    #[error("{0:?} is not a valid branch name")]
    Invalid(String),
    #[error("there is no branch {branch}")]
    Missing { branch: String, existing: Vec<String> },
    #[error("cannot update HEAD")]
    Io(#[from] io::Error),
}

/// Whether the default branch was taken from a push.
pub(crate) fn is_automatic(repository: &Path) -> bool {
    repository.join(AUTOMATIC_FILE).exists() && !repository.join(PINNED_FILE).exists()
}

/// Points an unborn `HEAD` of a hosted repository at an existing branch, or else at one of `incoming`: the full names
/// of the branches that a push is about to create, in the client's order.
pub(crate) fn adopt(repository: &Path, incoming: &[BString]) -> io::Result<()> {
    if unborn_target(repository)?.is_none() || repository.join(PINNED_FILE).exists() {
        return Ok(());
    }
    let _adopting = ADOPTING.lock().unwrap_or_else(PoisonError::into_inner);
    if unborn_target(repository)?.is_none_or(|target| incoming.contains(&target)) {
        return Ok(());
    }
    let existing = branches(repository)?;
    let Some(branch) = preferred(&existing).or_else(|| preferred(incoming)) else { return Ok(()) };
    Owner::of(repository)?.act(|| {
        let marker = repository.join(AUTOMATIC_FILE);
        if branch != INITIAL {
            File::create(marker)?;
        } else if marker.exists() {
            fs::remove_file(marker)?;
        }
        write_head(repository, branch)
    })
}

/// Sets the default branch. It must exist, unless the repository has no branches yet.
pub(crate) fn set(repository: &Path, origin: Origin, branch: &str) -> Result<(), SetHeadError> {
    let branch = branch.strip_prefix("refs/heads/").unwrap_or(branch);
    let target = BString::from(format!("refs/heads/{branch}"));
    if !is_valid(&target) || branch == "HEAD" || branch.starts_with('-') {
        return Err(SetHeadError::Invalid(branch.to_owned()));
    }
    let owner = Owner::of(repository)?;
    let existing = owner.act(|| branches(repository))?;
    if !existing.is_empty() && !existing.contains(&target) {
        let existing = existing.iter().map(|name| name.to_string().replacen("refs/heads/", "", 1)).collect();
        return Err(SetHeadError::Missing { branch: branch.to_owned(), existing });
    }
    Ok(owner.act(|| {
        if origin == Origin::Hosted {
            File::create(repository.join(PINNED_FILE))?;
        }
        write_head(repository, &target)
    })?)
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

fn write_head(repository: &Path, target: &[u8]) -> io::Result<()> {
    let head = repository.join("HEAD");
    let mut file = tempfile::Builder::new().prefix("surehook-head.").tempfile_in(repository)?;
    file.write_all(&[b"ref: ", target, b"\n"].concat())?;
    file.as_file().set_permissions(fs::metadata(&head)?.permissions())?;
    file.as_file().sync_all()?;
    file.persist(head)?;
    File::open(repository)?.sync_all()
}
