//! What a build must have, besides green statuses, before it has passed.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::recorded_update::RecordedUpdate;

/// A stage is awaited if this many builds in a row have passed with it.
const STAGE_BUILDS: usize = 3;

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

impl Due {
    /// Whether nothing is due.
    pub fn is_empty(&self) -> bool {
        self.workflows.is_empty() && self.stages.is_empty()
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
