//! Applies the alert's [record](crate::model::builds::record) to sampled heads, as if surehook had seen their pushes.
//!
//! Suppose that `main` has, newest first, two commits with only `review` and six with `review` and `ci/test`. The alert
//! would have recorded the six, and then taken `review` for a bystander. So the two are left out of the record. If the
//! six had only `ci/test`, `review` could be its successor, and all but the head are recorded.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::history::default_branch_of;
use super::{SampledHead, contexts_of, has_run};
use crate::model::builds::decision::rule::Rule;
use crate::model::builds::facts::status::CommitStatus;
use crate::model::builds::usual::actions::ActionsHistory;
use crate::model::builds::usual::memories::UsualBuilds;
use crate::model::builds::usual::recorded_update::RecordedUpdate;
use crate::model::builds::usual::stops::{MISSES_TO_STOP, StoppedWorkflow};
use crate::model::builds::usual::usual_ci::UsualCi;

impl UsualBuilds {
    /// Marks the statuses that prove no build, for an endpoint that leaves the choice of contexts to surehook.
    pub fn mark_bystanders(&self, heads: &mut [SampledHead]) {
        let (commits, pulls) = heads.split_at_mut(default_branch_of(heads).len());
        for of_class in [commits, pulls] {
            let usual_ci = self.usual_ci_of(of_class);
            for head in of_class {
                let class = head.class();
                let bystanders = head.reports.iter().filter(|report| usual_ci.is_bystander(&class, report));
                head.bystander_ids = bystanders.map(|report| report.status.status_id).collect();
            }
        }
    }

    /// Whether a recognized CI server usually builds these heads, which are of one class.
    pub(super) fn has_usual_ci(&self, heads: &[SampledHead]) -> bool {
        heads.first().is_some_and(|head| self.usual_ci_of(heads).builds(&head.class()))
    }

    /// Whether a recognized or accepted CI server has built the head.
    pub fn has_known_build(&self, head: &SampledHead) -> bool {
        head.reports.iter().any(|report| has_run(report) && self.record.usual_ci().has_reported(report))
    }

    /// The ids of the workflows that ran for a head. Empty unless a known CI server has built it.
    pub fn workflows_of(&self, head: &SampledHead) -> BTreeSet<String> {
        self.recorded(head).map(|update| update.workflows.into_keys().collect()).unwrap_or_default()
    }

    /// Whether a workflow ran for a head. `None` if it did not, and that may be normal.
    pub fn has_workflow(&self, head: &SampledHead, id: &str) -> Option<bool> {
        let update = self.recorded(head)?;
        let has_workflow = update.workflows.contains_key(id);
        (has_workflow || (update.is_conclusive && !update.is_documentation)).then_some(has_workflow)
    }

    /// The workflows of an older commit that none of the newest builds in `chain` has.
    pub fn absent_workflows(&self, chain: &[SampledHead], older: usize) -> BTreeSet<String> {
        let newest = chain[..older].iter().map(|commit| self.workflows_of(commit)).filter(|ids| !ids.is_empty());
        let running = BTreeSet::from_iter(newest.take(MISSES_TO_STOP).flatten());
        &self.workflows_of(&chain[older]) - &running
    }

    /// The workflows that have run for the `heads` of one head's class.
    pub fn actions_history(&self, heads: &[SampledHead], head: &SampledHead) -> Option<ActionsHistory> {
        let class = head.class();
        let of_class = heads.iter().filter(|other| other.class() == class);

        let mut record = self.record.clone();
        record.note_contexts(of_class.clone().flat_map(|other| &other.reports));
        record.add(&class, of_class.rev().filter_map(|other| self.recorded(other)));
        record.actions_history(&class, &head.reports)
    }

    /// Those that the alert knows, and those that the commits of the default branch show.
    pub(super) fn stopped_workflows(&self, heads: &[SampledHead]) -> Vec<StoppedWorkflow> {
        let mut record = self.record.clone();
        let mut updates: Vec<RecordedUpdate> = Vec::new();
        for commit in default_branch_of(heads).iter().rev() {
            if let Some(previous) = updates.last() {
                for file in commit.deleted_ci_files() {
                    record.retire_file(&file, previous.pushed_at);
                }
            }
            updates.extend(self.recorded(commit));
        }

        if let Some(head) = heads.first() {
            record.add(&head.class(), updates);
        }
        record.stopped().to_vec()
    }

    /// The status for which the alert would wait. `None` if the build has a result, or waits for a person.
    pub(super) fn pending_status(&self, head: &SampledHead) -> Option<CommitStatus> {
        let (mut labeled, push) = self.record.label_former_head(&head.class(), &head.former(), &head.reports)?;
        labeled.policy.expect_within_s = Some(0);
        labeled.policy.expect_result_within_s = Some(0);
        if !head.bystander_ids.is_empty() {
            labeled.usual_ci.classes.insert(head.class().to_key());
        }
        match self.decide_overdue(&labeled, &push, head)? {
            (Rule::NoResult, status) => status,
            _ => None,
        }
    }

    /// What the alert would have known before the newest of these heads, which are of one class.
    fn usual_ci_of(&self, heads: &[SampledHead]) -> UsualCi {
        let stored = self.record.usual_ci();
        let Some(class) = heads.first().map(SampledHead::class).filter(|class| !stored.builds(class)) else {
            return stored.clone();
        };

        let mut reported = Vec::from_iter(heads.iter().filter(|head| !head.reports.is_empty()));
        reported.sort_by_key(|head| Reverse(head.pull_request.map(|_| head.changed_at)));
        let built = reported.iter().filter(|head| self.has_known_build(head));
        let beside_ci = contexts_of(built.flat_map(|head| &head.reports));

        let is_in_outage = |(index, head): &(usize, &SampledHead)| {
            !self.has_known_build(head) && (*index == 0 || contexts_of(&head.reports).is_subset(&beside_ci))
        };
        let earlier = reported.into_iter().enumerate().skip_while(is_in_outage);
        let newest_first = Vec::from_iter(earlier.filter_map(|(_, head)| self.recorded(head)));

        let mut record = self.record.clone();
        record.add(&class, newest_first.into_iter().rev());
        record.usual_ci().clone()
    }

    fn recorded(&self, head: &SampledHead) -> Option<RecordedUpdate> {
        let update = self.record.of_former_head(&head.class(), &head.former(), &head.reports)?;
        let is_documentation = head.is_documentation();
        let says_nothing = head.has_skip_marker || (is_documentation && update.workflows.is_empty());
        (!says_nothing).then(|| RecordedUpdate { is_documentation, directories: head.keys().directories(), ..update })
    }
}
