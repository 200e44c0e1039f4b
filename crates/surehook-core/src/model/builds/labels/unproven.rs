//! The statuses that stand in place of a build without proving one, and the builds of commits beneath an unbuilt head.

use std::collections::BTreeSet;

use super::roles::LabeledFacts;
use crate::model::builds::facts::checks::{Dated, Progress, dated};
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::status::{CommitStatus, Report};
use crate::model::builds::facts::update::BuildTarget;

/// The most contexts that are named, or accepted, for one update.
const UNRECOGNIZED_MAX: usize = 20;
/// The most commits beneath an unbuilt head whose statuses are read.
const INNER_HEADS_MAX: usize = 3;

impl LabeledFacts {
    /// The statuses that stand in place of an update's build without proving one, in the order of their ids.
    pub fn bystanders(&self, push: &BuildTarget) -> Vec<&Report> {
        let Some(deciding) = self.coverage(push).bystander else { return Vec::new() };
        if !push.names(&deciding.sha) {
            return self.counted(&deciding.sha).collect();
        }

        let mut labels = self.labels(&self.facts.update(push));
        labels.retain(|label| label.is_own && label.role.counts());
        labels.iter().map(|label| label.dated.report).collect()
    }

    /// The contexts of those [`Self::bystanders`] that may be a CI server which surehook does not recognize.
    pub fn unrecognized_contexts(&self, push: &BuildTarget) -> Vec<String> {
        let contexts = BTreeSet::from_iter(self.unrecognized(push).into_iter().map(|report| &report.status.context));
        contexts.into_iter().take(UNRECOGNIZED_MAX).cloned().collect()
    }

    /// Whether a service has reported in place of the CI server that does not report beside it. That can be a second CI
    /// server for some directories, unlike a bot that reports on everything.
    pub(crate) fn may_have_other_builder(&self, push: &BuildTarget) -> bool {
        let class = self.facts.update(push).class;
        self.unrecognized(push).iter().any(|report| !self.usual_ci.is_companion(&class, report))
    }

    fn unrecognized(&self, push: &BuildTarget) -> Vec<&Report> {
        let mut reports = self.bystanders(push);
        reports.retain(|report| {
            self.has_executed(report) && !report.is_incidental() && !self.usual_ci.has_reported(report)
        });
        reports
    }

    /// Whether the `pending` status belongs to a pull request or its branch whose usual CI server has finished. Such
    /// statuses wait for a review or a merge. On any other ref, one can be a deployment.
    pub(crate) fn awaits_only_other_service(&self, push: &BuildTarget, pending: &CommitStatus) -> bool {
        let own = self.facts.update(push);
        let mut updates = [&own].into_iter().chain(self.facts.later.values());
        let Some(update) = updates.find(|update| update.target.names(&pending.sha)) else { return false };

        let is_proposed = match update.class {
            UpdateClass::PullRequest => true,
            UpdateClass::OrdinaryBranch => self.attribution(update).has_pull_request(),
            _ => false,
        };
        // Many CI servers build only one of the two.
        let has_usual_ci =
            [UpdateClass::PullRequest, UpdateClass::OrdinaryBranch].iter().any(|class| self.usual_ci.builds(class));

        let mut labels = self.labels(update);
        labels.retain(|label| label.is_own && self.has_executed(label.dated.report));
        let progress_of = |is_selected: &dyn Fn(&Report) -> bool| {
            let statuses = labels.iter().map(|label| label.dated).filter(|dated| is_selected(dated.report));
            Progress::of(&Vec::from_iter(statuses))
        };
        let has_ci_finished =
            progress_of(&|report| self.usual_ci.has_reported(report)).is_some_and(|ci| ci.has_result());
        // Such a run is a job of the forge's CI, and waits for no person.
        let has_pending_run = progress_of(&Report::is_incidental).is_some_and(|run| !run.has_result());

        is_proposed && has_usual_ci && has_ci_finished && !has_pending_run
    }

    /// Whether any update has had a build of the commit.
    pub(crate) fn is_commit_built(&self, push: &BuildTarget) -> bool {
        let class = self.facts.update(push).class;
        self.counted(&push.commit_sha).any(|report| self.proves(&class, report))
    }

    /// The commits that may have been pushed and built just before a polled head, newest first. A workflow's own commit
    /// often follows the push that started it within one poll. Empty unless the update needs an excuse.
    pub fn inner_heads_to_read(&self, push: &BuildTarget) -> &[String] {
        let Some(update) = self.facts.own.get(&push.event_id).filter(|update| update.is_pusher_unknown) else {
            return &[];
        };
        if !self.precedents.as_ref().is_some_and(|precedents| precedents.has(&update.precedent_class())) {
            return &[];
        }
        update.inner_heads.get(..INNER_HEADS_MAX).unwrap_or(&update.inner_heads)
    }

    /// The newest of [`Self::inner_heads_to_read`] whose build the update can have started.
    pub fn built_inner_head(&self, push: &BuildTarget) -> Option<&str> {
        let update = self.facts.own.get(&push.event_id)?;
        let is_for_update = |dated: &Dated<'_>| {
            let report = dated.report;
            dated.started_at >= update.earliest_at
                && report.fits(&update.class)
                && !report.excludes(update)
                && self.proves(&update.class, report)
        };
        let is_built = |commit: &&str| dated(self.counted(commit)).iter().any(is_for_update);
        self.inner_heads_to_read(push).iter().map(String::as_str).find(is_built)
    }
}
