//! Decides whether a change of the CI's configuration can explain why a check no longer reports.

use std::collections::{BTreeSet, HashMap};

use crate::model::builds::triggers::{Exclusion, JudgedWorkflow, TriggerVerdict};
use crate::model::builds::{CheckResult, CiFile};

/// For one file. A job whose name is beyond these stays owed.
const REMOVED_WORDS_MAX: usize = 500;

/// What the repository says about the checks that earlier commits owe.
#[derive(Debug, Default)]
pub struct CiChanges {
    /// By commit, the CI's files that differ between it and the candidate. A commit that cannot be compared has no entry.
    pub files: HashMap<String, Vec<ChangedCiFile>>,
    /// The candidate's workflows, as Gitea reads them. Its statuses name neither a file nor a ref.
    pub gitea_workflows: Vec<JudgedWorkflow>,
}

/// A file of the CI's configuration that differs between two commits.
#[derive(Clone, Debug)]
pub struct ChangedCiFile {
    path: String,
    before: CiFile,
    /// `None` if it was deleted.
    after: Option<CiFile>,
    /// For another CI server, the words in lowercase that the file and its path have less often now.
    removed_words: BTreeSet<String>,
}

impl CiChanges {
    /// Whether a change since this commit can have removed a job.
    pub(super) fn may_define(&self, commit: &str, check: &CheckResult) -> bool {
        self.files.get(commit).into_iter().flatten().any(|file| file.may_define(check))
    }

    /// Whether no push to the candidate's ref can start the check's workflow, which has reported on this commit.
    pub(super) fn lacks_workflow_of(&self, commit: &str, check: &CheckResult) -> bool {
        let is_own = |workflow: &&JudgedWorkflow| check.path.is_none() && has_name_of(&workflow.names, check);
        let workflows: Vec<&JudgedWorkflow> = self.gitea_workflows.iter().filter(is_own).collect();
        if workflows.is_empty() {
            return self.files.get(commit).into_iter().flatten().any(|file| file.removes_workflow_of(check));
        }

        // It has run for a tag or another branch with the same commit, or its trigger has changed.
        let is_for_others = |verdict| matches!(verdict, TriggerVerdict::Excluded(Exclusion::Event | Exclusion::Refs));
        workflows.iter().all(|workflow| is_for_others(workflow.verdict))
    }
}

impl ChangedCiFile {
    /// A text is `None` if that commit lacks the file. Returns `None` unless the file has configured a CI before.
    pub fn of(path: &str, text_before: Option<&str>, text_after: Option<&str>) -> Option<Self> {
        let before = CiFile::of(path, Some(text_before?))?;
        let after = text_after.and_then(|text| CiFile::of(path, Some(text)));

        let mut surplus: HashMap<String, i64> = HashMap::new();
        if before == CiFile::OtherServer {
            for (text, weight) in [(text_before, 1), (text_after, -1)] {
                for word in text.into_iter().flat_map(|text| words(text).chain(words(path))) {
                    *surplus.entry(word).or_default() += weight;
                }
            }
        }
        let removed: BTreeSet<String> =
            surplus.into_iter().filter(|(_, count)| *count > 0).map(|(word, _)| word).collect();
        let removed_words = removed.into_iter().take(REMOVED_WORDS_MAX).collect();
        Some(Self { path: path.to_owned(), before, after, removed_words })
    }

    /// Whether the change can have removed the check. Another CI server omits a job that a filter excludes, so there its
    /// name must have left the file.
    fn may_define(&self, check: &CheckResult) -> bool {
        // A job of a workflow that another one calls has both names, as every job on Gitea has.
        let may_be_elsewhere = check.path.is_none() || check.name.contains(" / ");
        match self.before {
            CiFile::OtherServer => !check.is_of_actions && self.removes_name_of(check),
            _ => check.is_of_actions && (may_be_elsewhere || check.path.as_ref() == Some(&self.path)),
        }
    }

    /// Whether the check's workflow of Actions was deleted, or has another identity now.
    fn removes_workflow_of(&self, check: &CheckResult) -> bool {
        match (&check.path, &self.before, &self.after) {
            (Some(path), _, after) => *path == self.path && after.is_none(),
            (None, CiFile::Workflow(before), None) => has_name_of(before, check),
            (None, CiFile::Workflow(before), Some(CiFile::Workflow(after))) => {
                has_name_of(before, check) && !has_name_of(after, check)
            }
            (None, _, _) => false,
        }
    }

    /// The job is last in a context such as `ci/circleci: test`, before the values of its matrix. The server adds numbers.
    fn removes_name_of(&self, check: &CheckResult) -> bool {
        let without_values = check.name.split(['(', '[']).next().unwrap_or_default();
        let is_name = |word: &String| word.contains(char::is_alphabetic);
        let job = without_values.rsplit(['/', ':']).find(|part| words(part).any(|word| is_name(&word)));
        job.is_some_and(|job| words(job).filter(is_name).all(|word| self.removed_words.contains(&word)))
    }
}

/// Whether the check is a workflow with one of these names, or on Gitea one of its jobs.
pub(super) fn has_name_of(names: &[String], check: &CheckResult) -> bool {
    let own = check.name.to_lowercase();
    names.iter().any(|name| {
        let rest = own.strip_prefix(&name.to_lowercase());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(" / "))
    })
}

fn words(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|character: char| !character.is_alphanumeric() && !matches!(character, '-' | '_'));
    words.filter(|word| !word.is_empty()).map(str::to_lowercase)
}
