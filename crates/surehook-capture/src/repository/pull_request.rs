//! Reads the head commit and the changed files of a pull request from its repository's mirror. Blocking.

use std::collections::{BTreeSet, HashSet};
use std::path::Path;

use gix::ObjectId;
use surehook_core::text::text;
use uuid::Uuid;

use crate::capture::directory;
use crate::payload::facts::Limits;
use crate::payload::objects::Objects;
use crate::payload::range::range;
use crate::payload::{files, object};

/// The files of a pull request with more commits stay unknown.
const COMMITS_MAX: usize = 1_000;
const VISITS_MAX: usize = 100_000;

/// The part of a pull request that its webhook lacks.
pub struct PullRequestHead {
    pub message: String,
    /// The files that differ from the merge base. `None` if they cannot all be listed.
    pub paths: Option<Vec<String>>,
}

/// `base` is the tip of the target branch. `None` if the mirror does not have the head, or cannot be read.
pub fn read(git_dir: &Path, repository_id: Uuid, head: &str, base: Option<&str>) -> Option<PullRequestHead> {
    let repository = directory::open(git_dir, repository_id).ok()?;
    let mut objects = Objects::new(&repository);
    let parse = |id: &str| ObjectId::from_hex(id.as_bytes()).ok().filter(|id| id.kind() == repository.object_hash());
    let head = parse(head)?;
    let bytes = objects.commit(head).ok()?;
    let message = text(object::commit(&bytes)?.message);
    let paths = base.and_then(parse).and_then(|base| changed_paths(&mut objects, head, base));
    Some(PullRequestHead { message, paths })
}

/// Compares trees, because the commits also list the files that a merge of the target branch has brought.
fn changed_paths(objects: &mut Objects<'_>, head: ObjectId, base: ObjectId) -> Option<Vec<String>> {
    let merge_base = merge_base(objects, head, base)?;
    differing_paths(objects, merge_base, head)
}

/// The files that differ between two commits. `None` if they cannot all be listed.
pub(super) fn differing_paths(objects: &Objects<'_>, old: ObjectId, new: ObjectId) -> Option<Vec<String>> {
    let tree = |id: ObjectId| objects.tree_of(id).ok();
    let files_max = Limits::default().files_per_commit_max;
    let changes = files::compare(objects, Some(tree(old)?), Some(tree(new)?), files_max).ok()?;
    if changes.truncated {
        return None;
    }
    Some([&changes.added, &changes.removed, &changes.modified].into_iter().flatten().map(|path| text(path)).collect())
}

/// The common ancestor that contains all others. `None` if there is none, or if `base` contains `head`.
pub(super) fn merge_base(objects: &mut Objects<'_>, head: ObjectId, base: ObjectId) -> Option<ObjectId> {
    objects.link(base).ok()?;
    let own = range(objects, head, &[base], None, COMMITS_MAX, VISITS_MAX);
    if own.cut || !own.unreadable.is_empty() || own.total > COMMITS_MAX as u64 {
        return None;
    }
    let own = HashSet::<ObjectId>::from_iter(own.newest);
    let mut common = BTreeSet::new();
    for id in &own {
        let link = objects.link(*id).ok()?;
        common.extend(link.parents.iter().filter(|parent| !own.contains(*parent)).copied());
    }
    let mut contains = |newer: ObjectId, older: ObjectId| {
        newer == older || range(objects, newer, &[older], Some(older), 0, VISITS_MAX).ancestor_reached
    };
    let newest = common.iter().copied().reduce(|newest, other| if contains(other, newest) { other } else { newest })?;
    common.iter().all(|other| contains(newest, *other)).then_some(newest)
}
