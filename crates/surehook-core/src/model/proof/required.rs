//! Holds a commit until each context of `--require-status` has succeeded on it.

use super::hold::{Hold, HoldReason, result_deadline, seconds_after};
use crate::model::builds::{BuildPolicy, CheckOutcome, CheckResult, Report, Update};

/// `reports` are all statuses of the candidate's commit, also those that the endpoint's glob does not select.
pub fn required_hold(policy: &BuildPolicy, candidate: &Update, reports: &[Report]) -> Option<Hold> {
    let times = reports.iter().map(|report| report.status.created_at);
    let last_news_at = times.fold(candidate.target.pushed_at, Ord::max);

    let mut holds = Vec::new();
    for name in &policy.require_status {
        let result = CheckResult::of_context(candidate, reports, name);
        let outcome = result.as_ref().map_or(CheckOutcome::Absent, |result| result.outcome);
        let deadline = match outcome {
            CheckOutcome::Succeeded => continue,
            // The CI server reports that to the commit's author.
            CheckOutcome::Failed | CheckOutcome::Cancelled => None,
            CheckOutcome::Running => result.map(|result| result_deadline(result.since, policy)),
            CheckOutcome::Allowed | CheckOutcome::Prevented | CheckOutcome::Skipped | CheckOutcome::Absent => {
                Some(seconds_after(last_news_at, policy.within_s()))
            }
        };
        let reason = HoldReason::Required { check: name.clone(), outcome };
        let hold = Hold { reason, commit: candidate.target.commit_sha.clone(), deadline };
        if deadline.is_none() {
            return Some(hold);
        }
        holds.push(hold);
    }

    // A context that is absent may follow one that is still running.
    let deadline = holds.iter().filter_map(|hold| hold.deadline).max();
    Hold::most_urgent(holds).map(|hold| Hold { deadline, ..hold })
}
