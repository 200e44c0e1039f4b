//! Reads the pipelines of a commit as statuses.
//!
//! A job is a status already. Only its pipeline says what triggered it, and a pipeline can have no jobs, as when its
//! file is broken or the push skips it.

use serde_json::Value;
use surehook_core::model::builds::status::{AWAITS_APPROVAL, StatusOrigin, StatusState, Trigger};
use surehook_core::model::forges::{ForgeError, ForgeStatus};

use crate::api::Newest;
use crate::{Client, CommitResults, line, time};

const CONTEXT: &str = "pipeline";

#[derive(Clone, Debug, PartialEq)]
struct Pipeline {
    status: ForgeStatus,
    /// It continues when a person starts a job.
    is_blocked: bool,
}

/// Adds the pipelines of a commit to its jobs and plain statuses.
pub(super) async fn add(
    client: &Client,
    id: i64,
    sha: &str,
    CommitResults { mut statuses, unreadable, mut is_partial }: CommitResults,
) -> Result<CommitResults, ForgeError> {
    let pipelines = match Box::pin(pipelines(client, id, sha)).await {
        // The project has turned GitLab CI off.
        Err(ForgeError::Rejected(_) | ForgeError::NotFound(_)) => Vec::new(),
        Err(error) => return Err(error),
        Ok(pipelines) => {
            is_partial |= pipelines.is_partial;
            pipelines.items
        }
    };

    for Pipeline { mut status, is_blocked } in pipelines {
        for job in statuses.iter_mut().filter(|job| job.origin.suite_id == Some(status.id)) {
            job.origin.trigger = status.origin.trigger;
            // The jobs that ran decide, because most manual jobs are never started.
            if is_blocked {
                status.state = StatusState::Success;
            }
        }
        statuses.push(status);
    }
    Ok(CommitResults { statuses, unreadable, is_partial })
}

/// The newest pipelines. Scheduled ones can displace those of the push, which are then requested separately.
async fn pipelines(client: &Client, id: i64, sha: &str) -> Result<Newest<Pipeline>, ForgeError> {
    let paging = client.dialect().paging();
    let route = format!("/projects/{id}/pipelines?sha={sha}");
    let mut found = client.api.newest(&route, paging, None, pipeline, |pipeline| pipeline.status.id).await?;

    if found.is_partial {
        let route = format!("{route}&source=push");
        let pushed = client.api.newest(&route, paging, None, pipeline, |pipeline| pipeline.status.id).await?;
        found.items.retain(|known| pushed.items.iter().all(|other| other.status.id != known.status.id));
        found.items.extend(pushed.items);
    }
    Ok(found)
}

/// `None` for a pipeline that only collects the statuses of another CI server.
fn pipeline(fields: &Value) -> Option<Pipeline> {
    let word = fields["status"].as_str()?;
    let trigger = match fields["source"].as_str()? {
        "external" => return None,
        "push" | "merge_request_event" if word == "skipped" => Some(Trigger::Skipped),
        _ if word == "skipped" => Some(Trigger::Unrelated),
        "push" => Some(Trigger::Push),
        "merge_request_event" | "external_pull_request_event" => Some(Trigger::PullRequest),
        "web" | "chat" => Some(Trigger::Manual),
        // A webhook of surehook can be the cause.
        "trigger" | "api" | "pipeline" | "parent_pipeline" => None,
        _ => Some(Trigger::Unrelated),
    };
    let state = match word {
        "success" | "skipped" => StatusState::Success,
        "failed" => StatusState::Failure,
        "canceled" => StatusState::Error,
        _ => StatusState::Pending,
    };
    let is_blocked = word == "manual";
    let id = fields["id"].as_i64()?;
    let origin = super::origin(fields);
    let status = ForgeStatus {
        id,
        state,
        context: CONTEXT.into(),
        description: Some(if is_blocked { AWAITS_APPROVAL } else { word }.into()),
        target_url: line(&fields["web_url"]),
        creator: None,
        reported_at: time(&fields["updated_at"])?,
        origin: StatusOrigin { source: format!("pipeline {}", origin.source), suite_id: Some(id), trigger, ..origin },
    };
    Some(Pipeline { status, is_blocked })
}
