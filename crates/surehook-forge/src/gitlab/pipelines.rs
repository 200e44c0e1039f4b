//! Reads the pipelines of a commit as statuses.
//!
//! A job is a status already. Only its pipeline says what triggered it, and a pipeline can have no jobs, as when its
//! file is broken or the push skips it.

use std::collections::HashSet;

use serde_json::Value;
use surehook_core::model::builds::status::{
    AWAITS_APPROVAL, AWAITS_START, StatusOrigin, StatusState, Trigger, UnstartedJob,
};
use surehook_core::model::forges::{ForgeError, ForgeStatus, JobStart};

use super::children::ChildReader;
use super::start_failures;
use crate::api::{Newest, if_visible};
use crate::{Client, CommitResults, EXAMINED_RUNS_MAX, line, time};

pub(super) const CONTEXT: &str = "pipeline";
/// The most unstarted jobs that a pipeline names.
const UNSTARTED_JOBS_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Pipeline {
    pub(super) status: ForgeStatus,
    /// It continues when a person starts a job.
    pub(super) is_blocked: bool,
    /// It only collects the statuses of another CI server.
    is_external: bool,
}

impl Pipeline {
    /// A pipeline is blocked or scheduled only while no job runs or is queued, so its pending jobs are delayed ones.
    pub(super) fn is_idle(&self) -> bool {
        self.is_blocked || self.status.description.as_deref() == Some(AWAITS_START)
    }
}

/// Adds the pipelines of a commit to its jobs and plain statuses.
pub(super) async fn add(
    client: &Client,
    id: i64,
    sha: &str,
    mut results: CommitResults,
) -> Result<CommitResults, ForgeError> {
    let mut listed = Vec::new();
    // They are hidden if the project has turned GitLab CI off.
    if let Some(found) = if_visible(Box::pin(pipelines(client, id, sha)).await)? {
        results.is_partial |= found.is_partial;
        listed = found.items;
    }
    Box::pin(combine(client, id, results, listed)).await
}

/// Completes the origins of the jobs of a project's pipelines, and adds the pipelines' own statuses.
pub(super) async fn combine(
    client: &Client,
    project_id: i64,
    CommitResults { mut statuses, unreadable, is_partial }: CommitResults,
    pipelines: Vec<Pipeline>,
) -> Result<CommitResults, ForgeError> {
    let mut waiting = take_unstarted(&mut statuses);
    let mut unstarted = HashSet::new();
    for job in &mut statuses {
        if job.origin.start_failure.take().is_some() {
            unstarted.insert(job.id);
        }
    }

    let mut examined = 0;
    let mut children = ChildReader::new(client, project_id);
    for pipeline in pipelines {
        let is_idle = pipeline.is_idle();
        let Pipeline { mut status, is_blocked, is_external } = pipeline;
        let mut jobs = Vec::from_iter(statuses.iter_mut().filter(|job| job.origin.suite_id == Some(status.id)));
        let job_ids = Vec::from_iter(jobs.iter().map(|job| job.id));
        let may_be_unstarted = status.state == StatusState::Failure
            && !is_external
            && status.origin.trigger != Some(Trigger::Unrelated)
            && job_ids.iter().all(|id| unstarted.contains(id));
        if may_be_unstarted && !is_partial && examined < EXAMINED_RUNS_MAX && status.origin.start_failure.is_none() {
            examined += 1;
            status.origin.start_failure = start_failures::read(client, project_id, status.id, &job_ids).await?;
        }

        for job in &mut jobs {
            job.origin.trigger = status.origin.trigger;
            job.origin.parent_run_id = Some(status.id);
            job.origin.start_failure = status.origin.start_failure;
            if job.state == StatusState::Pending && is_idle {
                job.description = Some(AWAITS_START.into());
            }
        }
        // The jobs that ran decide, because most manual jobs are never started.
        if is_blocked && !jobs.is_empty() {
            status.state = StatusState::Success;
        }

        // The job that starts a child pipeline is among the statuses.
        let has_jobs = !jobs.is_empty();
        let is_build = !matches!(status.origin.trigger, Some(Trigger::Unrelated | Trigger::Skipped));
        if has_jobs && is_build && !is_external && status.origin.start_failure.is_none() {
            Box::pin(children.add(&mut status, &mut statuses)).await?;
            waiting.extend(take_unstarted(&mut statuses));
        }
        status.origin.unstarted_jobs = unstarted_jobs(status.id, &waiting);
        if !is_external || !has_jobs {
            statuses.push(status);
        }
    }
    Ok(CommitResults { statuses, unreadable, is_partial: is_partial || children.is_partial })
}

fn take_unstarted(statuses: &mut Vec<ForgeStatus>) -> Vec<ForgeStatus> {
    statuses.extract_if(.., |job| job.start != JobStart::Started).collect()
}

/// Those of the `waiting` jobs that a pipeline needs.
fn unstarted_jobs(pipeline_id: i64, waiting: &[ForgeStatus]) -> Vec<UnstartedJob> {
    let needed =
        waiting.iter().filter(|job| job.origin.suite_id == Some(pipeline_id) && job.start != JobStart::Optional);
    let describe = |job: &ForgeStatus| UnstartedJob {
        name: job.context.clone(),
        source: job.origin.source.clone(),
        is_manual: job.start == JobStart::Manual,
    };
    needed.take(UNSTARTED_JOBS_MAX).map(describe).collect()
}

/// The source of a pipeline whose jobs have this one.
pub(super) fn source(of_jobs: &str) -> String {
    format!("pipeline {of_jobs}")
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

/// `None` for an external pipeline, whose statuses say everything.
fn pipeline(fields: &Value) -> Option<Pipeline> {
    parse(fields).filter(|pipeline| !pipeline.is_external)
}

pub(super) fn parse(fields: &Value) -> Option<Pipeline> {
    let word = fields["status"].as_str()?;
    let trigger = match fields["source"].as_str()? {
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
    let description = match word {
        "manual" => AWAITS_APPROVAL,
        "scheduled" => AWAITS_START,
        _ => word,
    };
    let id = fields["id"].as_i64()?;
    let origin = super::origin(fields);
    let status = ForgeStatus {
        id,
        state,
        context: CONTEXT.into(),
        description: Some(description.into()),
        target_url: line(&fields["web_url"]),
        creator: None,
        reported_at: time(&fields["updated_at"])?,
        start: JobStart::Started,
        origin: StatusOrigin { source: source(&origin.source), suite_id: Some(id), trigger, ..origin },
    };
    Some(Pipeline { status, is_blocked, is_external: fields["source"] == "external" })
}
