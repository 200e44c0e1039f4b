//! Finds out whether a failed pipeline executed nothing. The list of pipelines has neither their errors nor their start,
//! and a status does not say why its job failed, or whether another CI server reported it.

use serde_json::Value;
use surehook_core::model::builds::status::StartFailure;
use surehook_core::model::forges::ForgeError;

use crate::Client;
use crate::api::if_visible;

/// The values of `failure_reason` for a job that no runner took. Older versions have only the last for a stuck job.
const RUNNER_REASONS: [&str; 5] = [
    "ci_quota_exceeded",
    "no_matching_runner",
    "stuck_pending_no_matching_runners",
    "stuck_pending_with_matching_runners",
    "stuck_or_timeout_failure",
];

#[derive(Clone, Debug, PartialEq)]
struct Job {
    id: i64,
    is_skipped: bool,
    lacked_runner: bool,
}

/// Whether a job or a status has failed without a start.
pub(super) fn has_failed_unstarted(fields: &Value) -> bool {
    fields["status"] == "failed" && fields.get("started_at").is_some_and(Value::is_null)
}

/// The cause for a failed pipeline whose statuses, which have these ids, have all failed without a start. It costs one
/// request. `None` if a retried job executed something, or the token cannot see that.
pub(super) async fn read(
    client: &Client,
    project_id: i64,
    pipeline_id: i64,
    status_ids: &[i64],
) -> Result<Option<StartFailure>, ForgeError> {
    let route = format!("/projects/{project_id}/pipelines/{pipeline_id}");
    if status_ids.is_empty() {
        let details = if_visible(client.api.get(&route, |fields| Some(cause_without_jobs(fields))).await)?;
        return Ok(details.and_then(|page| page.body));
    }

    let route = format!("{route}/jobs?include_retried=true");
    let jobs = if_visible(client.api.newest(&route, client.dialect().paging(), None, job, |job| job.id).await)?;
    let Some(jobs) = jobs.filter(|jobs| !jobs.is_partial) else { return Ok(None) };

    // The list lacks the jobs that start other pipelines, and the statuses of other CI servers.
    let are_all_jobs = status_ids.iter().all(|id| jobs.items.iter().any(|job| job.id == *id));
    let has_none_run = jobs.items.iter().all(|job| job.is_skipped || job.lacked_runner);
    Ok((are_all_jobs && has_none_run).then_some(StartFailure::NoSteps))
}

fn cause_without_jobs(pipeline: &Value) -> Option<StartFailure> {
    if pipeline["yaml_errors"].is_string() {
        Some(StartFailure::InvalidFile)
    } else {
        has_failed_unstarted(pipeline).then_some(StartFailure::Startup)
    }
}

fn job(fields: &Value) -> Option<Job> {
    let reason = fields["failure_reason"].as_str().unwrap_or_default();
    Some(Job {
        id: fields["id"].as_i64().unwrap_or_default(),
        is_skipped: matches!(fields["status"].as_str(), Some("created" | "manual" | "skipped")),
        lacked_runner: has_failed_unstarted(fields) && RUNNER_REASONS.contains(&reason),
    })
}
