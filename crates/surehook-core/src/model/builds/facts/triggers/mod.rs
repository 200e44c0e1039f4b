//! Reads the `on:` of a workflow of Actions, to say whether an update starts it. Whatever is doubtful is unknown.
//!
//! For example, a workflow has `on: {push: {branches: [main], paths: ['src/**']}}`. A push to `main` that changes
//! `src/app.c` starts it. Its path filter excludes one that changes only `README.md`, and its filter on refs excludes a
//! push to another branch. A force push to `main` is unknown, because the forges compare different commits.
//!
//! `yaml` reads the text, `file` the triggers in it, `filter` their lists, and `pattern` one item. `budget` limits the
//! work of matching. `usual/actions` draws the conclusions.

mod budget;
mod file;
mod filter;
mod pattern;
#[cfg(test)]
mod tests;
mod yaml;

use std::collections::BTreeSet;

pub use self::budget::MatchBudget;
pub use self::file::{WORKFLOW_BYTES_MAX, WorkflowFile};

/// GitHub's path filters see no more files.
pub const CHANGED_FILES_MAX: usize = 300;
/// Of these, Forgejo reads the first that exists, Gitea the first of the last two, and GitHub only the last.
pub const WORKFLOW_DIRECTORIES: [&str; 3] = [".forgejo/workflows/", ".gitea/workflows/", ".github/workflows/"];
/// Starts the context of a job whose workflow has no `name`, on Forgejo and Gitea 1.25: `/ test (push)`.
pub const UNNAMED_PREFIX: &str = "/ ";

/// Whose rules apply to a workflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ActionsDialect {
    Github,
    /// Also Forgejo.
    Gitea,
}

/// What a trigger sees of an update, apart from its files.
#[derive(Clone, Debug)]
pub enum TriggerEvent {
    Branch(String),
    Tag(String),
    PullRequest {
        target: String,
        /// The branch that its whole stack targets, which then takes the place of `target` in a filter.
        stack_base: Option<String>,
        /// It was opened or synchronized, and not reopened or made ready.
        is_new_head: bool,
    },
}

/// An update, as far as its repository is needed to judge it.
#[derive(Clone, Debug)]
pub struct TriggerInput {
    pub event: TriggerEvent,
    pub head: String,
    /// For a branch, each commit that can have been its head before the last push. Empty if that is unknown.
    pub bases: Vec<String>,
    /// The files of a pull request, as its forge lists them. They are used if the repository lacks the head.
    pub listed_paths: Option<Vec<String>>,
}

/// The files that a forge compares with a path filter.
#[derive(Clone, Debug)]
pub struct ChangedFiles {
    certain: BTreeSet<String>,
    /// These include the certain ones.
    possible: BTreeSet<String>,
}

/// Whether an update starts a workflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TriggerVerdict {
    /// Unless the update starts no workflow at all, as with a skip marker or a workflow's own token.
    Starts,
    Excluded(Exclusion),
    Unknown,
}

/// The part of a trigger that excludes an update. Only the last shows that the workflow is meant for such updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exclusion {
    /// It has no trigger for this kind of update, such as a branch's.
    Event,
    Types,
    Refs,
    Paths,
}

/// The verdict about one file.
#[derive(Clone, Debug)]
pub struct JudgedWorkflow {
    pub path: String,
    /// See [`WorkflowFile::names`].
    pub names: Vec<String>,
    pub has_run_name: bool,
    pub is_dispatched: bool,
    pub verdict: TriggerVerdict,
}

impl ActionsDialect {
    /// The directories from which a forge may read workflows.
    pub fn directories(self) -> &'static [&'static str] {
        match self {
            Self::Github => &WORKFLOW_DIRECTORIES[2..],
            Self::Gitea => &WORKFLOW_DIRECTORIES,
        }
    }

    pub fn reads_subdirectories(self) -> bool {
        self == Self::Gitea
    }
}

impl ChangedFiles {
    /// For the difference between two trees. `None` if it is empty or too long.
    pub fn of_diff(added: Vec<String>, removed: Vec<String>, modified: Vec<String>) -> Option<Self> {
        // A forge may see a rename, and then only the new path.
        let may_rename = !added.is_empty();
        let mut certain = BTreeSet::from_iter(added.into_iter().chain(modified));
        let possible = BTreeSet::from_iter(certain.iter().cloned().chain(removed));
        if !may_rename {
            certain.clone_from(&possible);
        }
        (1..=CHANGED_FILES_MAX).contains(&possible.len()).then_some(Self { certain, possible })
    }

    /// For a forge's list, which also has the former paths of renamed files. `None` if it includes a workflow, whose
    /// new content is unknown.
    pub fn of_list(paths: &[String]) -> Option<Self> {
        let has_workflow = paths.iter().any(|path| WORKFLOW_DIRECTORIES.iter().any(|start| path.starts_with(start)));
        let is_usable = !has_workflow && (1..=CHANGED_FILES_MAX).contains(&paths.len());
        is_usable.then(|| Self { certain: BTreeSet::new(), possible: paths.iter().cloned().collect() })
    }

    /// For a forge that has seen one of two differences.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self { certain: &self.certain & &other.certain, possible: &self.possible | &other.possible }
    }
}

impl TriggerVerdict {
    /// For a forge that reads one of two versions of a file.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        match (self, other) {
            (Self::Starts, Self::Starts) => Self::Starts,
            (Self::Excluded(one), Self::Excluded(other)) => Self::Excluded(one.max(other)),
            _ => Self::Unknown,
        }
    }
}
