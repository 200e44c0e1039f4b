//! Compares the former heads of a ref with its present one, and finds their CI's files. Blocking.

use std::collections::BTreeSet;
use std::path::Path;

use gix::ObjectId;
use surehook_core::model::builds::CiFile;
use surehook_core::model::builds::triggers::{ActionsDialect, JudgedWorkflow, TriggerInput};
use surehook_core::model::proof::{ChangedCiFile, CiChanges};
use surehook_core::text::text;
use uuid::Uuid;

use super::pull_request::differing_paths;
use super::{heads, workflows};
use crate::capture::directory;
use crate::payload::objects::Objects;

/// The most files of the CI that are read for one comparison.
const CI_FILES_MAX: usize = 50;

/// Those of `commits` that `head` is known not to contain, not even in a rewritten form. `None` if the repository cannot
/// be read.
pub fn discarded(git_dir: &Path, repository_id: Uuid, head: &str, mut commits: Vec<String>) -> Option<Vec<String>> {
    let repository = directory::open(git_dir, repository_id).ok()?;
    let mut objects = Objects::new(&repository);
    let parse = |id: &str| ObjectId::from_hex(id.as_bytes()).ok().filter(|id| id.kind() == repository.object_hash());
    let head = parse(head)?;
    objects.link(head).ok()?;

    commits.retain(|commit| {
        let Some(commit) = parse(commit) else { return false };
        heads::contains(&mut objects, head, commit) == Some(false) && !may_keep_change(&mut objects, head, commit)
    });
    Some(commits)
}

/// Whether `head` may still have one of the files as `commit` has changed it, as after a rebase or an amended message.
/// A path filter then sees no difference, and does not repeat the check of that file.
fn may_keep_change(objects: &mut Objects<'_>, head: ObjectId, commit: ObjectId) -> bool {
    let Some(parent) = objects.link(commit).ok().and_then(|link| link.parents.first().copied()) else { return false };
    let Some(changed) = differing_paths(objects, parent, commit) else { return true };
    let Some(replaced) = differing_paths(objects, commit, head) else { return true };
    let replaced: BTreeSet<String> = replaced.into_iter().collect();
    changed.iter().any(|path| !replaced.contains(path))
}

/// The CI's files that differ between each of `commits` and `head`. `input` describes the push of `head`.
pub fn ci_changes(
    git_dir: &Path,
    repository_id: Uuid,
    head: &str,
    input: Option<&TriggerInput>,
    commits: Vec<String>,
) -> CiChanges {
    let judge = |input| workflows::judge(git_dir, repository_id, ActionsDialect::Gitea, input, &BTreeSet::new());
    let gitea_workflows = input.and_then(judge).map(|judged| judged.files).unwrap_or_default();

    let mut changes = CiChanges { gitea_workflows, ..CiChanges::default() };
    for commit in commits {
        let Some(mut paths) = heads::changed_paths(git_dir, repository_id, &commit, head) else { continue };
        paths.retain(|path| CiFile::of(path, None).is_some());

        let mut files = Vec::new();
        for path in paths.into_iter().take(CI_FILES_MAX) {
            let read = |commit: &str| heads::file(git_dir, repository_id, commit, &path);
            files.extend(ChangedCiFile::of(&path, read(&commit).as_deref(), read(head).as_deref()));
        }
        changes.files.insert(commit, files);
    }
    changes
}

/// Whether the commit can get checks that the triggers for its push do not show: one of its `workflows` may follow
/// another, or it configures another CI server than Actions. `None` if it cannot be read.
pub fn may_get_other_checks(
    git_dir: &Path,
    repository_id: Uuid,
    commit: &str,
    workflows: &[JudgedWorkflow],
) -> Option<bool> {
    for workflow in workflows {
        if heads::file(git_dir, repository_id, commit, &workflow.path)?.contains("workflow_run") {
            return Some(true);
        }
    }

    let repository = directory::open(git_dir, repository_id).ok()?;
    let objects = Objects::new(&repository);
    let commit = ObjectId::from_hex(commit.as_bytes()).ok().filter(|id| id.kind() == repository.object_hash())?;

    let entries = objects.tree(objects.tree_of(commit).ok()?).ok()?;
    Some(entries.into_iter().any(|entry| {
        let name = text(&entry.name);
        let path = if entry.is_tree() { format!("{name}/config.yml") } else { name };
        CiFile::of(&path, None) == Some(CiFile::OtherServer)
    }))
}
