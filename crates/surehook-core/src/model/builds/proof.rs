//! Decides which statuses prove that an update was built. The others are those of *bystanders*.
//!
//! With `--expect-builds usual` and the glob `*`, a commit can have these statuses:
//!
//! | Status | Proves a build | Beside a proof, it |
//! |---|---|---|
//! | A recognized CI server, or a context that an operator has accepted | Yes | |
//! | Any other context, or a run of `pull_request_target` | Unless the class has a [`UsualCi`] | Delays and fails the build |
//! | A known preview | Only in a repository without a CI server | Fails the build |
//! | A known bot | No | Fails the build |
//! | A run that executed nothing, under any setting | No | Fails the build |
//!
//! An unknown context may be the team's real CI server, so the build waits for it.

use std::collections::{BTreeSet, HashSet};

use serde::{Deserialize, Serialize};

use super::attribution::{Check, dated};
use super::precedent::Precedents;
use super::reporter::Reporter;
use super::status::StatusState;
use super::{BuildTarget, Report, Reports, UpdateClass, checks};

/// The most contexts that are named, or accepted, for one update.
const UNRECOGNIZED_MAX: usize = 20;

/// What the [record](super::record) of one repository says about proofs. It is stored, so names must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsualCi {
    /// The classes that a recognized CI server usually builds, by [`UpdateClass::to_key`].
    pub(super) classes: BTreeSet<String>,
    /// The contexts, in lowercase, that an operator has accepted as those of a CI server.
    pub accepted: BTreeSet<String>,
    /// The contexts, in lowercase, that only unrecognized services have reported.
    pub(super) unrecognized: BTreeSet<String>,
}

impl UsualCi {
    pub(super) fn builds(&self, class: &UpdateClass) -> bool {
        self.classes.contains(&class.to_key())
    }

    pub(super) fn has_reported(&self, report: &Report) -> bool {
        report.is_recognized() || self.accepted.contains(&report.status.context.to_lowercase())
    }

    /// Removes the precedents of bystanders. A review bot also reports on the changes that the CI server skips.
    pub fn own_precedents(&self, mut precedents: Precedents) -> Precedents {
        precedents.0.retain(|(class, context)| {
            let needs_ci = match class.without_documentation() {
                UpdateClass::BranchWithPullRequest => !self.classes.is_empty(),
                class => self.builds(class),
            };
            !needs_ci || !self.unrecognized.contains(context) || self.accepted.contains(context)
        });
        precedents
    }
}

impl Reports {
    /// The statuses that stand in place of an update's build without proving one, in the order of their ids.
    pub fn bystanders(&self, push: &BuildTarget) -> Vec<&Report> {
        let Some(deciding) = self.coverage(push).bystander else { return Vec::new() };
        if !push.names(&deciding.sha) {
            return self.statuses.get(&deciding.sha).into_iter().flatten().collect();
        }
        self.own_statuses(&self.update(push)).into_iter().map(|dated| dated.report).collect()
    }

    /// The contexts of those [`Self::bystanders`] that may be a CI server which surehook does not recognize.
    pub fn unrecognized_contexts(&self, push: &BuildTarget) -> Vec<String> {
        let mut reports = self.bystanders(push);
        reports.retain(|report| {
            self.has_executed(report) && !report.is_from_base() && !self.usual_ci.has_reported(report)
        });
        let contexts = BTreeSet::from_iter(reports.iter().map(|report| &report.status.context));
        contexts.into_iter().take(UNRECOGNIZED_MAX).cloned().collect()
    }

    /// Whether any update has had a build of the commit.
    pub fn is_commit_built(&self, push: &BuildTarget) -> bool {
        let class = self.update(push).class;
        self.statuses.get(&push.commit_sha).into_iter().flatten().any(|report| self.proves(&class, report))
    }

    pub(super) fn proves(&self, class: &UpdateClass, report: &Report) -> bool {
        self.has_executed(report) && (!self.usual_ci.builds(class) || self.usual_ci.has_reported(report))
    }

    /// Whether the status is neither that of a known preview or bot, nor of a run that executed nothing.
    pub(super) fn has_executed(&self, report: &Report) -> bool {
        report.origin.start_failure.is_none() && !self.auxiliary_ids.contains(&report.status.status_id)
    }

    /// Removes the statuses of known previews and bots, except those of a check that has failed. Does nothing for an
    /// endpoint that expects all builds.
    pub(super) fn remove_auxiliary_statuses(&mut self) {
        let Some(usual_builder) = self.precedents.as_ref().map(Precedents::builder) else { return };
        self.statuses.retain(|_, reports| {
            let builder = Reporter::builder_among(reports.iter().map(Reporter::of)).max(usual_builder);
            let auxiliary = Vec::from_iter(reports.iter().filter(|report| Reporter::of(report) != builder));
            self.auxiliary_ids.extend(auxiliary.iter().map(|report| report.status.status_id));

            let removed = without_failure(&auxiliary);
            reports.retain(|report| !removed.contains(&report.status.status_id));
            !reports.is_empty()
        });
    }
}

/// The ids of the statuses whose check has no current failure.
fn without_failure(reports: &[&Report]) -> HashSet<i64> {
    let mut failures = checks::current(&dated(reports.iter().copied()));
    failures.retain(|status| matches!(status.state, StatusState::Failure | StatusState::Error));

    let is_failure = |report: &&&Report| failures.iter().any(|status| status.status_id == report.status.status_id);
    let failed: HashSet<Check<'_>> = reports.iter().filter(is_failure).map(|report| report.check()).collect();
    reports.iter().filter(|report| !failed.contains(&report.check())).map(|report| report.status.status_id).collect()
}
