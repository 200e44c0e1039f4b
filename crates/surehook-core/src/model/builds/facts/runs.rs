//! Applies the forge's verdict on a workflow run or pipeline to its jobs.
//!
//! **A job's failure counts only while the latest attempt of its run can be failing because of it.** A run succeeds beside
//! a job with `continue-on-error`, and a rerun leaves behind the jobs that it does not repeat by name, such as a
//! cancelled `test (${{ matrix.os }})`.
//!
//! | The latest attempt | A failed or cancelled job |
//! |---|---|
//! | Has succeeded | Is allowed |
//! | Has started since, and is pending | Is allowed if the glob selects the run, whose own result then decides |
//! | Has failed, or is still the job's own | Counts |

use std::collections::HashMap;

use super::checks::TIME_ROUNDING;
use super::context_glob::ContextGlob;
use super::status::{AWAITS_APPROVAL, Caveat, Report, StatusState, UnstartedJob};

const ALLOWED: &str = "did not succeed, which its run allows";

impl Report {
    /// Whether it is a pipeline that continues when a person starts a job. Its state is a success, because most manual
    /// jobs are never started.
    pub(crate) fn is_blocked_run(&self) -> bool {
        self.status.state == StatusState::Success && self.status.description.as_deref() == Some(AWAITS_APPROVAL)
    }

    /// For a pipeline that waits for a manual job, the jobs that follow it.
    pub(crate) fn blocked_jobs(&self) -> impl Iterator<Item = &UnstartedJob> {
        let is_blocked = self.status.description.as_deref() == Some(AWAITS_APPROVAL);
        self.origin.unstarted_jobs.iter().filter(move |job| is_blocked && !job.is_manual)
    }

    /// Whether it is a whole run that has ended with a success.
    pub(crate) fn is_successful_run(&self) -> bool {
        self.has_succeeded() && !self.is_blocked_run()
    }
}

/// The newest status of each whole run, by its id. `reports` are those of one commit, in the order of their ids.
pub(crate) fn latest_attempts(reports: &[Report]) -> HashMap<i64, &Report> {
    let runs = reports.iter().filter(|report| report.origin.is_whole_run());
    runs.filter_map(|run| Some((run.origin.run_id?, run))).collect()
}

/// Turns the failures that no longer count into allowed ones. `reports` are as for [`latest_attempts`].
pub(crate) fn apply_verdicts(reports: &mut [Report], glob: &ContextGlob) {
    let runs = latest_attempts(reports);
    let mut allowed = Vec::new();
    for (index, job) in reports.iter().enumerate().filter(|(_, job)| job.status.has_failed()) {
        let run = job.origin.parent_run_id.and_then(|id| runs.get(&id));
        if run.is_some_and(|run| overrules(run, job, glob)) {
            allowed.push(index);
        }
    }

    for index in allowed {
        let job = &mut reports[index];
        job.status.state = StatusState::Success;
        job.status.description = Some(ALLOWED.into());
        job.origin.caveat = Some(Caveat::AllowedFailure);
    }
}

fn overrules(run: &Report, failed_job: &Report, glob: &ContextGlob) -> bool {
    let failed_at = failed_job.status.created_at;
    if run.is_pending() {
        let is_later_attempt = run.origin.started_at.is_some_and(|started_at| failed_at < started_at);
        return is_later_attempt && glob.matches(&run.status.context);
    }

    // The forge's list of runs can lag, and still show the success of an attempt before the job's. Both times are rounded.
    run.is_successful_run() && failed_at.duration_since(run.status.created_at) <= 2 * TIME_ROUNDING
}
