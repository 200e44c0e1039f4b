//! What a build must have, besides green statuses, before it has passed.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::recorded_update::RecordedUpdate;
use super::retirements::Retirements;

/// A stage or a follower is awaited if this many builds in a row have passed with it.
const STAGE_BUILDS: usize = 3;
/// A job is awaited if it ran in one of this many runs, or in one between them that was cut short.
const JOB_RUNS: usize = 3;

/// What is due for one update at one endpoint. It is stored, so names must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Due {
    /// By id, the workflows that must start, and those that are [regular](super::stops).
    /// The path of its file stands for the id of one that has never run.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) workflows: BTreeMap<String, DueWorkflow>,
    /// See [`RecordedUpdate::stages`].
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) stages: BTreeSet<String>,
    /// By the id of their workflow, the jobs that its runs may start late.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) jobs: BTreeMap<String, UsualJobs>,
    /// By id, the workflows that have followed each of the last builds. Only a deployment waits for them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) followers: BTreeMap<String, DueWorkflow>,
    /// The survey of the update has not ended, and may still find that a workflow is disabled.
    #[serde(skip)]
    pub is_provisional: bool,
}

/// A workflow that is due, unless it has been retired since its last run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DueWorkflow {
    pub(crate) name: String,
    pub(crate) last_run_at: Timestamp,
}

/// The jobs of a workflow's last runs. See `labels/later_jobs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UsualJobs {
    /// The selected jobs that ran in any of them.
    pub(crate) selected: BTreeSet<String>,
    /// Those that ran in all that were not cut short.
    pub(crate) regular: BTreeSet<String>,
    /// The other jobs that they may need.
    pub(crate) predecessors: BTreeSet<String>,
    /// The time of the newest of their updates.
    pub(crate) last_run_at: Timestamp,
}

impl Due {
    /// Whether nothing is due for the build to pass.
    pub fn is_empty(&self) -> bool {
        self.workflows.is_empty() && self.stages.is_empty() && self.jobs.is_empty()
    }

    /// Whether a workflow is due.
    pub fn has_workflows(&self) -> bool {
        !self.workflows.is_empty()
    }

    pub(crate) fn add_workflow(&mut self, id: &str, name: &str, last_run_at: Timestamp) {
        self.workflows.insert(id.to_owned(), DueWorkflow { name: name.to_owned(), last_run_at });
    }
}

/// The stages that the last builds among these updates all had. A build that fails does not reach its later stages.
pub(super) fn usual_stages(updates: &[RecordedUpdate]) -> BTreeSet<String> {
    let last = Vec::from_iter(updates.iter().rev().filter(|update| update.has_passed).take(STAGE_BUILDS));
    if last.len() < STAGE_BUILDS {
        return BTreeSet::new();
    }
    last[0].stages.iter().filter(|stage| last.iter().all(|update| update.stages.contains(*stage))).cloned().collect()
}

/// By the id of their workflow, the jobs of the last runs among these updates that follow any retirement.
pub(super) fn usual_jobs(updates: &[RecordedUpdate], retirements: &Retirements) -> BTreeMap<String, UsualJobs> {
    let mut jobs: BTreeMap<String, UsualJobs> = BTreeMap::new();
    let mut whole_runs: BTreeMap<&str, usize> = BTreeMap::new();
    let runs = updates.iter().rev().flat_map(|update| update.partial_runs.iter().map(|run| (update.pushed_at, run)));
    for (pushed_at, (id, run)) in runs {
        let count = whole_runs.entry(id).or_default();
        if *count == JOB_RUNS || Some(pushed_at) <= retirements.of(id, "") {
            continue;
        }

        let usual = jobs.entry(id.clone()).or_default();
        usual.last_run_at = usual.last_run_at.max(pushed_at);
        usual.selected.extend(run.selected.iter().cloned());
        usual.predecessors.extend(run.predecessors.iter().cloned());
        if !run.is_cut_short {
            usual.regular = if *count == 0 { run.selected.clone() } else { &usual.regular & &run.selected };
            *count += 1;
        }
    }
    jobs
}

/// The followers that the last builds among these updates all had.
pub(super) fn usual_followers(updates: &[RecordedUpdate]) -> BTreeMap<String, DueWorkflow> {
    let last = Vec::from_iter(updates.iter().rev().filter(|update| update.has_passed).take(STAGE_BUILDS));
    if last.len() < STAGE_BUILDS {
        return BTreeMap::new();
    }
    let usual = last[0].followers.iter().filter(|(id, _)| last.iter().all(|update| update.followers.contains_key(*id)));
    usual.map(|(id, name)| (id.clone(), DueWorkflow { name: name.clone(), last_run_at: last[0].pushed_at })).collect()
}
