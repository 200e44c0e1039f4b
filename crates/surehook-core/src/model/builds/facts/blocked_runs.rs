//! Recognizes a run of Gitea Actions that awaits approval, as that of an outsider's pull request does.
//!
//! Its jobs have the same description as a job that waits for another job, so only the whole run shows the difference.

use std::collections::HashMap;

use super::status::{AWAITS_APPROVAL, CommitStatus, Report, Trigger};

const BLOCKED: &str = "Blocked by required conditions";

/// Describes such waits as other CI servers do. `reports` are all those of one commit, in the order of their ids.
pub(crate) fn mark_approvals(reports: &mut [Report]) {
    let mut runs: HashMap<String, Vec<&mut CommitStatus>> = HashMap::new();
    for report in reports.iter_mut().filter(|report| report.trigger() == Some(Trigger::PullRequest)) {
        if let Some((run, _)) = report.status.target_url.as_deref().and_then(|url| url.rsplit_once("/jobs/")) {
            runs.entry(run.to_owned()).or_default().push(&mut report.status);
        }
    }
    for statuses in runs.values_mut() {
        let count = statuses.iter().take_while(|status| status.description.as_deref() == Some(BLOCKED)).count();
        let (blocked, later) = statuses.split_at_mut(count);
        let was_every_job_blocked = later.iter().all(|status| blocked.iter().any(|job| job.context == status.context));
        if !was_every_job_blocked {
            continue;
        }
        for job in blocked {
            let has_continued = later.iter().any(|status| status.context == job.context);
            match later.first() {
                // The run was approved, and this job has since waited for another job.
                Some(approved) if !has_continued => job.created_at = approved.created_at,
                _ => job.description = Some(AWAITS_APPROVAL.into()),
            }
        }
    }
}
