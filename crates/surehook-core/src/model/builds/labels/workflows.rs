//! Groups an update's own statuses by the workflow or service that has reported them.

use std::collections::BTreeMap;

use super::roles::{LabeledFacts, Role};
use crate::model::builds::facts::checks::{self, Dated, Progress};
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::reporter::{Reporter, Workflow, is_github_workflow};
use crate::model::builds::facts::status::Report;
use crate::model::builds::facts::update::Update;
use crate::model::builds::usual::recorded_update::recorded_name;

/// Whoever can report statuses or push chooses the names, so the record limits them.
pub(super) const NAMES_PER_UPDATE_MAX: usize = 30;

impl LabeledFacts {
    /// The names of the workflows that such an update usually gets, and that have not run although others have.
    ///
    /// Only a pull request has events that start some of its workflows, such as an edit. For a push, a path filter is the
    /// likelier cause, so any one of them is enough.
    pub fn absent_workflows(&self, update: &Update) -> Vec<&str> {
        let Some(usual) = self.usual_ci.workflows.get(&update.class.to_key()) else { return Vec::new() };
        let statuses = self.own_statuses_of_ci(update);
        // An operator has accepted such a context for a build that had none of the usual workflows.
        let is_accepted = statuses.iter().any(|dated| self.usual_ci.is_accepted(dated.report));
        if is_accepted || update.is_documentation || statuses.is_empty() {
            return Vec::new();
        }

        let present = workflows_of(&statuses);
        let can_lack_workflows = match update.class {
            UpdateClass::PullRequest => has_started_all(&statuses),
            _ => usual.keys().all(|id| !present.contains_key(id)),
        };
        if !can_lack_workflows || present.len() >= NAMES_PER_UPDATE_MAX {
            return Vec::new();
        }
        // Another CI server may skip forks.
        let is_due =
            |id: &String| (!update.is_from_fork || is_github_workflow(id)) && !update.excluded_workflows.contains(id);
        usual.iter().filter(|(id, _)| is_due(id) && !present.contains_key(*id)).map(|(_, name)| name.as_str()).collect()
    }

    /// Whether the status is that of a bot or another service beside the CI server that builds such updates.
    pub fn is_by_other_service(&self, update: &Update, report: &Report) -> bool {
        let is_bot = self.policy.chooses_contexts() && Reporter::of(report) == Reporter::Bot;
        is_bot || self.usual_ci.is_bystander(&update.class, report)
    }

    /// Whether a known CI server has reported the status, and can have done so for such an update.
    pub fn is_by_ci_for(&self, update: &Update, report: &Report) -> bool {
        self.usual_ci.has_reported(report) && report.fits(&update.class)
    }

    pub(super) fn own_statuses_of_ci(&self, update: &Update) -> Vec<Dated<'_>> {
        let own = self.labels(update).into_iter().filter(|label| label.is_own).map(|label| label.dated);
        own.filter(|dated| self.is_by_ci(dated.report) && dated.report.fits(&update.class)).collect()
    }

    pub(super) fn own_statuses_of_others(&self, update: &Update) -> Vec<Dated<'_>> {
        let mut labels = self.labels(update);
        labels.retain(|label| label.is_own && !matches!(label.role, Role::Ignored | Role::Skipped | Role::Unexecuted));

        let is_other = |report: &Report| {
            !self.is_by_ci(report) && !report.is_incidental() && Reporter::of(report) != Reporter::Bot
        };
        labels.into_iter().map(|label| label.dated).filter(|dated| is_other(dated.report)).collect()
    }

    /// Whether the status is the work of a CI server that surehook recognizes, or that an operator has named.
    pub(super) fn is_by_ci(&self, report: &Report) -> bool {
        let is_selected = self.policy.is_glob_chosen() && !report.is_incidental();
        self.has_executed(report) && (is_selected || self.usual_ci.has_reported(report))
    }
}

/// Whether every workflow that the update starts should be among these statuses.
pub(super) fn has_started_all(statuses: &[Dated<'_>]) -> bool {
    // A CI server that names the event reports all its workflows at once. In another, a stage can wait for the one before.
    let stages = Vec::from_iter(statuses.iter().filter(|dated| dated.report.trigger().is_none()).copied());
    let have_stages_passed = Progress::of(&stages).is_none_or(|progress| progress.has_passed());

    let is_automatic = statuses.iter().any(|dated| !dated.report.is_manual());
    let awaits_approval = checks::current(statuses).iter().any(|status| status.awaits_approval());
    have_stages_passed && is_automatic && !awaits_approval
}

pub(super) fn workflows_of(statuses: &[Dated<'_>]) -> BTreeMap<String, String> {
    let mut workflows = BTreeMap::new();
    for dated in statuses {
        let Workflow { id, name, is_named_by_job } = dated.report.workflow();
        let id = recorded_name(&id);
        if !is_named_by_job || !workflows.contains_key(&id) {
            workflows.insert(id, recorded_name(&name));
        }
    }
    workflows.into_iter().take(NAMES_PER_UPDATE_MAX).collect()
}
