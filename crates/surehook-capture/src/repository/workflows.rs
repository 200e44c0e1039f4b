//! Reads the workflow files and the changed files of an update, and applies the triggers to them. Blocking.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::{Arc, LazyLock};

use gix::ObjectId;
use parking_lot::Mutex;
use surehook_core::model::builds::actions::JudgedFiles;
use surehook_core::model::builds::triggers::{
    ActionsDialect, CHANGED_FILES_MAX, ChangedFiles, Exclusion, JudgedWorkflow, MatchBudget, TriggerEvent,
    TriggerInput, TriggerVerdict, WORKFLOW_BYTES_MAX, WORKFLOW_DIRECTORIES, WorkflowFile,
};
use surehook_core::text::text;
use uuid::Uuid;

use super::pull_request::merge_base;
use crate::capture::directory;
use crate::payload::files;
use crate::payload::objects::Objects;

/// The most files and subdirectories in the directory of the workflows.
const ENTRIES_MAX: usize = 500;
/// The longest path of one of them.
const PATH_BYTES_MAX: usize = 1024;
/// The most text and patterns in one set of files, and in all sets that are kept.
const SET_BYTES_MAX: usize = 4 << 20;
/// What a file costs in addition to its text.
const FILE_OVERHEAD_BYTES: usize = 256;

/// By path.
type WorkflowSet = BTreeMap<String, WorkflowFile>;

/// The sets that have been parsed, by dialect, directory and tree.
#[derive(Default)]
struct ParsedSets {
    sets: HashMap<(ActionsDialect, &'static str, ObjectId), Arc<WorkflowSet>>,
    bytes: usize,
}

static PARSED: LazyLock<Mutex<ParsedSets>> = LazyLock::new(Mutex::default);

struct WorkflowReader<'repo> {
    repository: &'repo gix::Repository,
    objects: Objects<'repo>,
    dialect: ActionsDialect,
    /// One for all files and versions.
    budget: MatchBudget,
}

/// The verdict for each workflow, also with the files of the `earlier` commits. `None` if they cannot be read.
pub fn judge(
    git_dir: &Path,
    repository_id: Uuid,
    dialect: ActionsDialect,
    input: &TriggerInput,
    earlier: &BTreeSet<String>,
) -> Option<JudgedFiles> {
    let repository = directory::open(git_dir, repository_id).ok()?;
    let objects = Objects::new(&repository);
    let mut reader = WorkflowReader { repository: &repository, objects, dialect, budget: MatchBudget::default() };
    let (versions, changed) = reader.read_update(input)?;

    let mut judged =
        JudgedFiles { files: reader.apply(&versions, &input.event, changed.as_ref()), ..JudgedFiles::default() };
    for commit in earlier {
        if let Some(set) = reader.commit(commit).and_then(|id| reader.workflows(id)) {
            judged.earlier.insert(commit.clone(), reader.apply(&[set], &input.event, None));
        }
    }
    Some(judged)
}

impl WorkflowReader<'_> {
    /// The versions of the workflows that the forge may have used, and the changed files if they are known.
    fn read_update(&mut self, input: &TriggerInput) -> Option<(Vec<Arc<WorkflowSet>>, Option<ChangedFiles>)> {
        let head = self.commit(&input.head);
        let TriggerEvent::PullRequest { target, stack_base, .. } = &input.event else {
            let head = head?;
            let bases: Option<Vec<_>> = input.bases.iter().map(|base| self.commit(base)).collect();
            let changed = bases.and_then(|bases| self.any_diff(&bases, head));
            return Some((vec![self.workflows(head)?], changed));
        };

        // GitHub does not document with which of the two it compares a pull request in a stack.
        let mut bases = vec![self.branch(target)?];
        if let Some(stack_base) = stack_base.as_ref().filter(|base| *base != target) {
            bases.push(self.branch(stack_base)?);
        }
        let mut versions = bases.iter().map(|base| self.workflows(*base)).collect::<Option<Vec<_>>>()?;

        // The head of a fork is not mirrored.
        let Some(head) = head else {
            let listed = ChangedFiles::of_list(input.listed_paths.as_deref()?)?;
            return (bases.len() == 1).then_some((versions, Some(listed)));
        };
        versions.push(self.workflows(head)?);
        let merge_bases: Option<Vec<_>> = bases.iter().map(|base| merge_base(&mut self.objects, head, *base)).collect();
        Some((versions, merge_bases.and_then(|bases| self.any_diff(&bases, head))))
    }

    fn apply(
        &mut self,
        versions: &[Arc<WorkflowSet>],
        event: &TriggerEvent,
        changed: Option<&ChangedFiles>,
    ) -> Vec<JudgedWorkflow> {
        let mut judged = Vec::new();
        for path in BTreeSet::from_iter(versions.iter().flat_map(|set| set.keys())) {
            let verdict_in = |set: &Arc<WorkflowSet>| match set.get(path) {
                Some(file) => file.judge(self.dialect, event, changed, &mut self.budget),
                None => TriggerVerdict::Excluded(Exclusion::Event),
            };
            let files = Vec::from_iter(versions.iter().filter_map(|set| set.get(path)));
            judged.push(JudgedWorkflow {
                path: path.clone(),
                names: files.iter().flat_map(|file| file.names.clone()).collect(),
                has_run_name: files.iter().any(|file| file.has_run_name),
                is_dispatched: files.iter().any(|file| file.is_dispatched),
                verdict: versions.iter().map(verdict_in).reduce(TriggerVerdict::or).unwrap_or(TriggerVerdict::Unknown),
            });
        }
        judged
    }

    /// `None` if the repository lacks it.
    fn commit(&self, hex: &str) -> Option<ObjectId> {
        let id = ObjectId::from_hex(hex.as_bytes()).ok().filter(|id| id.kind() == self.objects.kind())?;
        self.objects.tree_of(id).ok().map(|_| id)
    }

    fn branch(&self, name: &str) -> Option<ObjectId> {
        Some(self.repository.find_reference(format!("refs/heads/{name}").as_str()).ok()?.try_id()?.detach())
    }

    /// For a forge that has compared `new` with one of the `old` commits.
    fn any_diff(&self, old: &[ObjectId], new: ObjectId) -> Option<ChangedFiles> {
        let diffs: Option<Vec<_>> = old.iter().map(|old| self.diff(*old, new)).collect();
        diffs?.into_iter().reduce(ChangedFiles::or)
    }

    fn diff(&self, old: ObjectId, new: ObjectId) -> Option<ChangedFiles> {
        let (old, new) = (self.objects.tree_of(old).ok()?, self.objects.tree_of(new).ok()?);
        let changes = files::compare(&self.objects, Some(old), Some(new), CHANGED_FILES_MAX).ok()?;
        let [added, removed, modified] = [&changes.added, &changes.removed, &changes.modified]
            .map(|paths| paths.iter().map(|path| text(path)).collect());
        ChangedFiles::of_diff(added, removed, modified).filter(|_| !changes.truncated)
    }

    /// `None` if the commit has no directory of workflows, or if the forges differ on which one they read.
    fn workflows(&self, commit: ObjectId) -> Option<Arc<WorkflowSet>> {
        let root = self.objects.tree_of(commit).ok()?;
        let mut existing =
            self.dialect.directories().iter().filter_map(|path| Some((*path, self.subtree(root, path)?)));
        let (directory, tree) = existing.next()?;
        if directory == WORKFLOW_DIRECTORIES[0] && existing.next().is_some() {
            return None;
        }

        let key = (self.dialect, directory, tree);
        if let Some(set) = PARSED.lock().sets.get(&key) {
            return Some(Arc::clone(set));
        }
        let (set, bytes) = self.parse(directory, tree)?;

        let mut parsed = PARSED.lock();
        if parsed.bytes + bytes > SET_BYTES_MAX {
            *parsed = ParsedSets::default();
        }
        parsed.bytes += bytes;
        Some(Arc::clone(parsed.sets.entry(key).or_insert(Arc::new(set))))
    }

    fn subtree(&self, root: ObjectId, path: &str) -> Option<ObjectId> {
        path.split_terminator('/').try_fold(root, |tree, name| {
            let mut entries = self.objects.tree(tree).ok()?.into_iter();
            Some(entries.find(|entry| entry.is_tree() && entry.name == name.as_bytes())?.id)
        })
    }

    /// The files of a directory, and their size. `None` above the limits.
    fn parse(&self, directory: &str, tree: ObjectId) -> Option<(WorkflowSet, usize)> {
        let mut set = WorkflowSet::new();
        let (mut entries, mut bytes) = (0, FILE_OVERHEAD_BYTES);
        let mut unread = vec![(directory.to_owned(), tree)];
        while let Some((directory, tree)) = unread.pop() {
            for entry in self.objects.tree(tree).ok()? {
                let path = format!("{directory}{}", text(&entry.name));
                entries += 1;
                bytes += path.len() + FILE_OVERHEAD_BYTES;

                if entry.is_tree() {
                    unread.extend(self.dialect.reads_subdirectories().then(|| (format!("{path}/"), entry.id)));
                } else if matches!(path.rsplit_once('.'), Some((_, "yml" | "yaml"))) {
                    let content = self.content(entry.id);
                    let file = WorkflowFile::parse(&path, content.as_deref());
                    bytes += content.as_ref().map_or(0, String::len) + file.pattern_bytes;
                    set.insert(path.clone(), file);
                }
                if entries > ENTRIES_MAX || path.len() > PATH_BYTES_MAX || bytes > SET_BYTES_MAX {
                    return None;
                }
            }
        }
        Some((set, bytes))
    }

    fn content(&self, blob: ObjectId) -> Option<String> {
        let size = usize::try_from(self.repository.find_header(blob).ok()?.size()).ok()?;
        (size <= WORKFLOW_BYTES_MAX).then(|| String::from_utf8(self.objects.read(blob).ok()?.1).ok())?
    }
}
