//! Remembers when workflows were removed on purpose. A workflow can stop only if it has run since.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::recorded_update::recorded_name;
use crate::model::builds::facts::ci_files::CiFile;
use crate::model::builds::facts::reporter::{CiKind, is_github_workflow};
use crate::model::builds::facts::status::Report;
use crate::model::builds::facts::triggers::UNNAMED_PREFIX;

/// The most deleted workflows that are remembered by name, and the most ids of Gitea's workflows.
const NAMES_MAX: usize = 100;

/// It is stored, so names must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Retirements {
    /// For all workflows: an operator has accepted their stops, or release 0.10.0 has seen the deletion of a file.
    pub(super) retired_at: Option<Timestamp>,
    /// By [`name_key`], when a workflow's file was deleted.
    deleted_workflows: BTreeMap<String, Timestamp>,
    unknown_workflow_deleted_at: Option<Timestamp>,
    other_server_deleted_at: Option<Timestamp>,
    /// The ids of the workflows of Gitea's Actions, which look like those of any CI server.
    actions: BTreeSet<String>,
}

impl Retirements {
    /// When the workflow with this id and name was last retired.
    pub(crate) fn of(&self, id: &str, name: &str) -> Option<Timestamp> {
        self.retired_at.max(self.deleted_at(id, name))
    }

    /// When a file was last deleted that can have been its own.
    pub(super) fn deleted_at(&self, id: &str, name: &str) -> Option<Timestamp> {
        let by_kind =
            if self.is_of_actions(id) { self.unknown_workflow_deleted_at } else { self.other_server_deleted_at };
        by_kind.max(self.deleted_workflows.get(&name_key(name)).copied())
    }

    pub(crate) fn is_of_actions(&self, id: &str) -> bool {
        is_github_workflow(id) || id.starts_with(UNNAMED_PREFIX) || self.actions.contains(id)
    }

    pub(super) fn note_reporter(&mut self, report: &Report) {
        let id = recorded_name(&report.workflow().id);
        if report.ci_kind() == CiKind::Actions && !is_github_workflow(&id) && self.actions.len() < NAMES_MAX {
            self.actions.insert(id);
        }
    }

    pub(super) fn note_deletion(&mut self, file: &CiFile, at: Timestamp) {
        match file {
            CiFile::UnknownWorkflow => {
                self.unknown_workflow_deleted_at = self.unknown_workflow_deleted_at.max(Some(at));
            }
            CiFile::OtherServer => self.other_server_deleted_at = self.other_server_deleted_at.max(Some(at)),
            CiFile::Workflow(names) => {
                for name in names {
                    let deleted_at = self.deleted_workflows.entry(name_key(name)).or_insert(at);
                    *deleted_at = at.max(*deleted_at);
                }
            }
        }

        while self.deleted_workflows.len() > NAMES_MAX
            && let Some((oldest, _)) = self.deleted_workflows.iter().min_by_key(|(_, at)| **at)
        {
            let oldest = oldest.clone();
            self.deleted_workflows.remove(&oldest);
        }
    }

    pub(super) fn times_mut(&mut self) -> impl Iterator<Item = &mut Timestamp> {
        let single = [&mut self.retired_at, &mut self.unknown_workflow_deleted_at, &mut self.other_server_deleted_at];
        single.into_iter().flatten().chain(self.deleted_workflows.values_mut())
    }
}

/// Gitea joins the names of the workflow and the job with a slash, so only the part before one is known.
pub(super) fn name_key(name: &str) -> String {
    let mut known = name.split(" / ").next().unwrap_or(name);
    // The name of a job ends with the values of its matrix, and is recorded only up to a colon.
    if known.starts_with(UNNAMED_PREFIX) {
        known = known.split(['(', ':']).next().unwrap_or(known).trim_end();
    }
    recorded_name(&known.to_lowercase())
}
