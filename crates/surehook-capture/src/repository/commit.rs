//! Reads one commit of a repository, without its files. Blocking.

use std::path::Path;

use gix::ObjectId;
use jiff::Timestamp;
use surehook_core::text::{convert, shortened, text};
use uuid::Uuid;

use crate::capture::directory;
use crate::payload::facts::Limits;
use crate::payload::object;
use crate::payload::objects::{Objects, Unreadable};

const PARENTS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 1024;
const ABBREVIATION_DIGITS_MIN: usize = 7;

/// A commit object. The default stands for one that cannot be read.
#[derive(Clone, Debug, Default)]
pub struct CommitObject {
    pub sha: String,
    pub tree: String,
    pub parents: Vec<String>,
    pub message: String,
    pub author: CommitSignature,
    pub committer: CommitSignature,
}

/// An author or committer.
#[derive(Clone, Debug, Default)]
pub struct CommitSignature {
    pub name: String,
    pub email: String,
    pub date: Timestamp,
}

/// Finds the commit that `HEAD`, or a full or abbreviated object id, leads to. The error says why the repository or the
/// object cannot be read.
pub fn read(git_dir: &Path, repository_id: Uuid, name: &str) -> Result<Option<CommitObject>, String> {
    let repository = directory::open(git_dir, repository_id)?;
    let mut objects = Objects::new(&repository);
    let id = match object_id(&repository, name).map(|id| objects.peel(id)) {
        Some(Ok(Some(id))) => id,
        None | Some(Ok(None) | Err(Unreadable::Missing)) => return Ok(None),
        Some(Err(reason)) => return Err(format!("the object {reason}")),
    };
    let bytes = objects.commit(id).map_err(|reason| format!("commit {id} {reason}"))?;
    let converted = object::commit(&bytes).and_then(|commit| convert(commit.encoding?, &bytes));
    let bytes = converted.map_or(bytes, String::into_bytes);
    let commit = object::commit(&bytes).ok_or_else(|| format!("commit {id} is not valid"))?;
    Ok(Some(CommitObject {
        sha: id.to_string(),
        tree: commit.tree.to_string(),
        parents: commit.parents.iter().take(PARENTS_MAX).map(ToString::to_string).collect(),
        message: shortened(text(commit.message).trim_end(), Limits::default().message_bytes_max).0.to_owned(),
        author: signature(&commit.author),
        committer: signature(&commit.committer),
    }))
}

fn object_id(repository: &gix::Repository, name: &str) -> Option<ObjectId> {
    let digits = repository.object_hash().len_in_hex();
    if name == "HEAD" {
        repository.head_id().ok().map(gix::Id::detach)
    } else if name.len() == digits {
        ObjectId::from_hex(name.as_bytes()).ok()
    } else if (ABBREVIATION_DIGITS_MIN..digits).contains(&name.len()) {
        let padded = ObjectId::from_hex(format!("{name:0<digits$}").as_bytes()).ok()?;
        let prefix = gix::hash::Prefix::new(&padded, name.len()).ok()?;
        repository.objects.lookup_prefix(prefix, None).ok()??.ok()
    } else {
        None
    }
}

fn signature(signature: &object::Signature<'_>) -> CommitSignature {
    let short = |bytes: &[u8]| shortened(&text(bytes), NAME_BYTES_MAX).0.to_owned();
    let date = Timestamp::from_second(signature.seconds).unwrap_or_default();
    CommitSignature { name: short(signature.name), email: short(signature.email), date }
}
