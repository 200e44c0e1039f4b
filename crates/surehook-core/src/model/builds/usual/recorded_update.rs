//! What the record keeps of one update.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::model::builds::facts::status::Report;
use crate::text::shortened;

/// Whoever can report statuses or push chooses the names.
const NAME_BYTES_MAX: usize = 100;

/// One update that has a build of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordedUpdate {
    pub(crate) commit: String,
    pub(crate) ref_name: String,
    pub(crate) pushed_at: Timestamp,
    /// The name of each workflow that ran, by its id. Empty if only unrecognized services have reported.
    pub(crate) workflows: BTreeMap<String, String>,
    /// By id, what the forge says about the runs of those workflows. Releases before 0.12.0 did not record it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) sources: BTreeMap<String, RunSource>,
    /// The ids of the workflows whose runs executed nothing.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unexecuted: BTreeSet<String>,
    /// By id, the workflows that did not run although their triggers match.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub missed: BTreeMap<String, LastRun>,
    /// Like `workflows`, for the other services except known bots. `None` if release 0.10.0 has recorded it.
    pub(crate) others: Option<BTreeMap<String, String>>,
    /// The contexts, in lowercase, of the CI server's jobs that name no event. Such a server may report them one after
    /// another, whereas one that names the event reports all at once. Only the latest updates keep them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) stages: BTreeSet<String>,
    /// By the id of their workflow, its pipelines, and the runs of which the glob selects only some jobs.
    /// Only the latest updates keep them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) partial_runs: BTreeMap<String, RecordedRun>,
    /// By id, the names of the [followers](crate::model::builds::labels::followers) that ended before any deployment's
    /// request. Only the latest updates keep them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) followers: BTreeMap<String, String>,
    /// Every workflow that it starts should have reported. A failure, for example, keeps later stages from starting.
    pub(crate) is_conclusive: bool,
    /// Its build has passed, so a deployment that waits for that should have reported.
    pub has_passed: bool,
    pub(crate) is_documentation: bool,
    pub(crate) is_from_fork: bool,
    /// The top-level directories that it changes, if they are known.
    pub(crate) directories: Option<BTreeSet<String>>,
}

/// The jobs of one workflow run or pipeline. It is stored, so names must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RecordedRun {
    /// The selected jobs that ran. Those that started only after a deployment's request are not among them.
    pub(crate) selected: BTreeSet<String>,
    /// The other jobs that had succeeded before the last of those ended.
    pub(crate) predecessors: BTreeSet<String>,
    /// It had failed, or selected jobs were still running or blocked, so it may lack some.
    pub(crate) is_cut_short: bool,
}

/// The newest recorded run of a workflow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LastRun {
    pub name: String,
    pub(crate) commit: String,
    pub(crate) pushed_at: Timestamp,
    #[serde(flatten)]
    pub(crate) source: RunSource,
}

/// The file and the event of a run. It is stored, so names must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RunSource {
    pub(crate) path: Option<String>,
    pub(crate) cause: RunCause,
}

/// What has started a run. The first says the most about the workflow's triggers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RunCause {
    /// `push` or `pull_request`, or the forge does not say.
    #[default]
    Update,
    /// `repository_dispatch`, which another program can send for each update.
    Dispatch,
    /// A person, a release or a merge queue, to which the filters for updates do not apply.
    Other,
}

impl RunSource {
    pub(crate) fn of(report: &Report) -> Self {
        let cause = match report.origin.event.as_deref() {
            None if report.is_manual() => RunCause::Other,
            None | Some("push" | "pull_request") => RunCause::Update,
            Some("repository_dispatch") => RunCause::Dispatch,
            Some(_) => RunCause::Other,
        };
        Self { path: report.origin.path.as_deref().map(recorded_name), cause }
    }
}

impl RecordedUpdate {
    /// The run of each of its workflows, by id.
    pub(super) fn runs(&self) -> impl Iterator<Item = (&String, LastRun)> {
        self.workflows.iter().map(|(id, name)| {
            let source = self.sources.get(id).cloned().unwrap_or_default();
            (id, LastRun { name: name.clone(), commit: self.commit.clone(), pushed_at: self.pushed_at, source })
        })
    }

    /// Whether one of them can stop while another still reports on the default branch.
    pub fn has_several_reporters(&self) -> bool {
        self.workflows.len() + self.others.as_ref().map_or(0, BTreeMap::len) > 1
    }

    /// Whether one of them can be lost while another still reports.
    pub fn has_several_stages(&self) -> bool {
        self.stages.len() > 1
    }

    pub(super) fn has_reporter(&self, id: &str) -> bool {
        self.workflows.contains_key(id) || self.others.as_ref().is_some_and(|others| others.contains_key(id))
    }

    /// The update with its other services in place of its workflows, so that the same rules find one that has stopped.
    pub(super) fn of_others(&self) -> Option<Self> {
        let workflows = self.others.clone()?;
        Some(Self {
            is_conclusive: self.has_passed,
            workflows,
            unexecuted: BTreeSet::new(),
            others: None,
            ..self.clone()
        })
    }

    /// Whether it changes a directory such as `.github`.
    pub(super) fn may_change_ci_files(&self) -> bool {
        self.directories.iter().flatten().any(|directory| directory.starts_with('.'))
    }

    pub(super) fn is_by_ci(&self) -> bool {
        !self.workflows.is_empty()
    }
}

/// The part of an id or a name that is recorded.
pub(crate) fn recorded_name(name: &str) -> String {
    shortened(name, NAME_BYTES_MAX).0.to_owned()
}
