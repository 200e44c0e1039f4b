//! Chooses the workflows that a check names: those that have stopped, and those that are disabled.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::RepositorySample;

/// A workflow that a repository has, as its forge lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedWorkflow {
    pub name: String,
    pub disabled_by: Option<DisabledBy>,
}

/// Who has disabled a workflow. The forge does so after a time without activity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DisabledBy {
    Forge,
    Person,
}

/// A workflow that no longer runs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct IdleWorkflow {
    pub repository: String,
    pub name: String,
    /// Null unless it has stopped while other workflows still run.
    pub last_run_at: Option<Timestamp>,
    /// Null unless the forge lists it as disabled.
    pub disabled_by: Option<DisabledBy>,
}

impl RepositorySample {
    /// A workflow that a person has disabled is named only if it has stopped, or the default branch `lacks_build`.
    pub(super) fn idle_workflows(&self, lacks_build: bool) -> Vec<IdleWorkflow> {
        let named = |name: &str| IdleWorkflow {
            repository: self.name.clone(),
            name: name.to_owned(),
            last_run_at: None,
            disabled_by: None,
        };

        let mut idle = Vec::new();
        for stopped in &self.stopped {
            if idle.iter().all(|known: &IdleWorkflow| known.name != stopped.name) {
                idle.push(IdleWorkflow { last_run_at: Some(stopped.last_run_at), ..named(&stopped.name) });
            }
        }

        for ListedWorkflow { name, disabled_by } in &self.workflows {
            if let Some(stopped) = idle.iter_mut().find(|known| known.name == *name) {
                stopped.disabled_by = stopped.disabled_by.or(*disabled_by);
            } else if disabled_by.is_some_and(|by| by == DisabledBy::Forge || lacks_build) {
                idle.push(IdleWorkflow { disabled_by: *disabled_by, ..named(name) });
            }
        }
        idle
    }
}
