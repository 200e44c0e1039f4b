//! Reads the check runs and the workflow runs of a commit as statuses.
//!
//! A job of GitHub Actions is a check run. Only its workflow run says what triggered it, and a workflow run can have no
//! jobs, as when its file is broken or it awaits approval.

use serde_json::Value;
use surehook_core::model::builds::status::{AWAITS_APPROVAL, StatusOrigin, StatusState, Trigger};
use surehook_core::model::forges::{ForgeError, ForgeStatus};

use super::PAGING;
use crate::api::{Newest, visibility};
use crate::dialect::ForgeCommit;
use crate::{Client, CommitResults, line, text, time};

/// The app whose check suites are workflow runs.
const ACTIONS: &str = "github-actions";

#[derive(Clone, Debug, PartialEq)]
struct WorkflowRun {
    suite_id: i64,
    workflow_id: i64,
    event: String,
    branch: Option<String>,
    /// The state of the whole run, with the workflow's name as its context.
    status: Option<ForgeStatus>,
}

/// Adds the runs of a commit to its plain statuses.
pub(super) async fn add(
    client: &Client,
    ForgeCommit { full_name, sha, is_private, .. }: ForgeCommit<'_>,
    CommitResults { mut statuses, mut unreadable, mut is_partial }: CommitResults,
) -> Result<CommitResults, ForgeError> {
    // By default, a suite lists only one of its jobs with the same name.
    let route = format!("/repos/{full_name}/commits/{sha}/check-runs?filter=all");
    let parse = |fields: &Value| check_run(fields, client.clock());
    let request = Box::pin(client.api.newest(&route, PAGING, Some("check_runs"), parse, |run| run.id));
    match client.api.check_runs.read(is_private, request).await? {
        Ok(jobs) => {
            statuses.extend(jobs.items);
            is_partial |= jobs.is_partial;
        }
        Err(reason) => unreadable = Some(reason),
    }

    let runs = match Box::pin(workflow_runs(client, full_name, sha)).await {
        // The suites and their times then tell the check runs apart.
        Err(ForgeError::NotFound(_)) => Vec::new(),
        Err(ForgeError::Rejected(_)) => {
            unreadable = unreadable.as_deref().map(visibility::without_actions);
            Vec::new()
        }
        Err(error) => return Err(error),
        Ok(runs) => {
            is_partial |= runs.is_partial;
            runs.items
        }
    };

    for run in runs {
        let trigger = trigger(&run.event);
        let subject = match trigger {
            Some(Trigger::PullRequest) => "pull request",
            Some(Trigger::Unrelated) => "different event",
            _ => "ref",
        };
        let source = format!("workflow {} for a {subject}", run.workflow_id);
        for job in statuses.iter_mut().filter(|status| status.origin.suite_id == Some(run.suite_id)) {
            job.origin.source.clone_from(&source);
            job.origin.branch.clone_from(&run.branch);
            job.origin.trigger = trigger;
            // Every further suite of one workflow and branch is a rerun.
            job.origin.suite_id = None;
        }
        if let Some(mut status) = run.status {
            status.origin.source = format!("run of {source}");
            status.origin.branch = run.branch;
            status.origin.trigger = trigger;
            statuses.push(status);
        }
    }
    Ok(CommitResults { statuses, unreadable, is_partial })
}

/// The newest runs. Scheduled ones can displace those of the push, which are then requested separately.
async fn workflow_runs(client: &Client, full_name: &str, sha: &str) -> Result<Newest<WorkflowRun>, ForgeError> {
    let field = Some("workflow_runs");
    let route = format!("/repos/{full_name}/actions/runs?head_sha={sha}");
    let mut runs = client.api.newest(&route, PAGING, field, workflow_run, |run| run.suite_id).await?;

    if runs.is_partial {
        let route = format!("{route}&event=push");
        let pushed = client.api.newest(&route, PAGING, field, workflow_run, |run| run.suite_id).await?;
        runs.items.retain(|run| run.event != "push");
        runs.items.extend(pushed.items);
    }
    Ok(runs)
}

/// The runs for most other events, such as a schedule or a comment, are attached to the head of the default branch.
/// That includes `workflow_run`, whichever run it follows.
fn trigger(event: &str) -> Option<Trigger> {
    match event {
        "push" | "create" | "merge_group" => Some(Trigger::Push),
        "workflow_dispatch" | "release" => Some(Trigger::Manual),
        // A webhook of surehook can be the cause.
        "repository_dispatch" => None,
        _ if event.starts_with("pull_request") => Some(Trigger::PullRequest),
        _ => Some(Trigger::Unrelated),
    }
}

fn state(fields: &Value) -> StatusState {
    match fields["conclusion"].as_str() {
        None => StatusState::Pending,
        Some("success" | "neutral" | "skipped") => StatusState::Success,
        Some("failure" | "action_required") => StatusState::Failure,
        Some(_) => StatusState::Error,
    }
}

/// A run that is still queued may have no time of its own, and then gets `now`.
fn check_run(fields: &Value, now: Option<jiff::Timestamp>) -> Option<ForgeStatus> {
    let app = line(&fields["app"]["slug"]).or(fields["app"]["id"].as_i64().map(|id| id.to_string()));
    let summary = text(&fields["output"]["title"]).or_else(|| text(&fields["conclusion"]));
    Some(ForgeStatus {
        id: fields["id"].as_i64().unwrap_or_default(),
        state: state(fields),
        context: text(&fields["name"])?,
        description: if fields["status"] == "waiting" { Some(AWAITS_APPROVAL.into()) } else { summary },
        target_url: line(&fields["details_url"]).or_else(|| line(&fields["html_url"])),
        creator: text(&fields["app"]["slug"]),
        reported_at: time(&fields["completed_at"]).or(time(&fields["started_at"])).or(now)?,
        origin: StatusOrigin {
            source: format!("app {}", app.unwrap_or_default()),
            suite_id: fields["check_suite"]["id"].as_i64(),
            run_id: fields["id"].as_i64(),
            // Another app's suite keeps the commit's first branch, also for the builds of later ones.
            branch: line(&fields["check_suite"]["head_branch"]).filter(|_| fields["app"]["slug"] == ACTIONS),
            started_at: time(&fields["started_at"]),
            is_skipped: fields["conclusion"] == "skipped",
            ..StatusOrigin::default()
        },
    })
}

fn workflow_run(fields: &Value) -> Option<WorkflowRun> {
    Some(WorkflowRun {
        suite_id: fields["check_suite_id"].as_i64()?,
        workflow_id: fields["workflow_id"].as_i64()?,
        event: text(&fields["event"])?,
        branch: line(&fields["head_branch"]),
        status: workflow_status(fields),
    })
}

fn workflow_status(fields: &Value) -> Option<ForgeStatus> {
    // A protected environment makes a run wait. A first contribution from a fork ends it until it is approved.
    let awaits_approval = matches!(fields["status"].as_str(), Some("waiting" | "action_required"))
        || fields["conclusion"] == "action_required";
    let id = fields["id"].as_i64()?;
    Some(ForgeStatus {
        id,
        state: if awaits_approval { StatusState::Pending } else { state(fields) },
        context: text(&fields["name"]).or_else(|| text(&fields["path"]))?,
        description: if awaits_approval { Some(AWAITS_APPROVAL.into()) } else { text(&fields["conclusion"]) },
        target_url: line(&fields["html_url"]),
        creator: Some(ACTIONS.into()),
        reported_at: time(&fields["updated_at"])?,
        origin: StatusOrigin {
            run_id: Some(id),
            started_at: time(&fields["run_started_at"]).or(time(&fields["created_at"])),
            is_skipped: fields["conclusion"] == "skipped",
            ..StatusOrigin::default()
        },
    })
}
