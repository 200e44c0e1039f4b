//! Lists the checks of the earlier pushes that one update combines.
//!
//! A poll, as after an outage, sees several pushes as one. The forge has still built each, and the last one need not
//! repeat a check that has failed.

use super::results::{CheckOutcome, CheckResult, OpenRun, current, is_check, is_on_request, may_be_for, open_runs};
use super::roles::LabeledFacts;
use crate::model::builds::facts::checks::{Dated, TIME_ROUNDING, dated};
use crate::model::builds::facts::status::Report;
use crate::model::builds::facts::update::Update;
use crate::model::builds::usual::due::Due;

/// Each result names its commit.
#[derive(Default)]
pub(super) struct CombinedResults {
    /// Every check that has not succeeded, and the successes of the workflows that owe nothing later.
    pub(super) checks: Vec<CheckResult>,
    pub(super) open_runs: Vec<OpenRun>,
}

impl LabeledFacts {
    /// `own` are the checks of the update's head.
    pub(super) fn combined_results(&self, update: &Update, own: &[CheckResult]) -> CombinedResults {
        let mut combined = CombinedResults::default();
        for commit in update.combined_heads() {
            let Some(all) = self.facts.statuses.get(commit) else { continue };
            let of_push = dated(all).into_iter().filter(|status| is_of_push(update, status));
            let all: Vec<Report> = of_push.map(|status| status.report.clone()).collect();

            let mut selected = self.statuses_of([commit]);
            selected.retain(|status| is_of_push(update, status));
            let selected = current(&selected);

            let mut checks = self.results_of_statuses(&selected, &all);
            for mut run in open_runs(update, &all, &selected, &checks) {
                run.other_job.inner_commit = Some(commit.clone());
                combined.open_runs.push(run);
            }
            checks.extend(self.unstarted_jobs(update, &all, Due::default(), &checks).owed);

            // A success must not pay for a later push.
            let is_outdated = |check: &CheckResult| {
                let mut later = own.iter().chain(&combined.checks);
                later.any(|later| later.workflow == check.workflow && later.outcome.is_owed())
            };
            checks.retain(|check| {
                check.outcome.is_owed() || (check.outcome != CheckOutcome::Skipped && !is_outdated(check))
            });
            for check in checks {
                combined.checks.push(CheckResult { inner_commit: Some(commit.clone()), ..check });
            }
        }
        combined
    }
}

/// A status that names no ref is another branch's if its build started before the update can have happened.
fn is_of_push(update: &Update, status: &Dated<'_>) -> bool {
    let report = status.report;
    let is_of_ref =
        report.origin.branch.is_some() || update.earliest_at.duration_since(status.started_at) <= TIME_ROUNDING;
    is_of_ref && is_check(report) && may_be_for(update, report) && !is_on_request(report)
}
