//! Reads the build of a merge request that the target project does not list for its head: one that ran in a fork, or a
//! merged-results pipeline, whose commit is a merge.
//!
//! The merge request names it as `head_pipeline`, even if the token cannot see the fork. That stays the pipeline of an
//! earlier head until a new one is created, so the results belong to the commit that the pipeline names.

use serde_json::Value;
use surehook_core::model::builds::status::{StartFailure, StatusState, Trigger};
use surehook_core::model::forges::ForgeError;

use super::children;
use super::pipelines::{self, Pipeline};
use crate::api::if_visible;
use crate::dialect::fields::commit;
use crate::{Client, CommitResults, ForkBuild};

#[derive(Clone, Debug)]
struct HeadPipeline {
    pipeline: Pipeline,
    project_id: i64,
    sha: String,
    /// `sha` is a merge of a head into the target branch.
    is_of_merge: bool,
    /// The merge request's current head.
    head: String,
}

pub(super) async fn read(client: &Client, project_id: i64, number: i64) -> Result<Option<ForkBuild>, ForgeError> {
    let route = format!("/projects/{project_id}/merge_requests/{number}");
    let page = if_visible(client.api.get(&route, |fields| Some(head_pipeline(fields))).await)?;
    let Some(found) = page.and_then(|page| page.body) else { return Ok(None) };
    let is_in_fork = found.project_id != project_id;
    if !is_in_fork && !found.is_of_merge {
        return Ok(None);
    }
    let Some(sha) = built_head(client, project_id, &found).await? else { return Ok(None) };

    let is_of_merge = found.is_of_merge;
    let mut statuses = results(client, found).await?.statuses;

    // They are named like a pipeline of the merge request in its target. A fork's branch is none of the target's.
    let ref_name = format!("refs/merge-requests/{number}/head");
    for status in &mut statuses {
        let is_pipeline = status.origin.run_id == status.origin.suite_id && status.context == pipelines::CONTEXT;
        if is_pipeline {
            status.origin.source = pipelines::source(&ref_name);
        } else if !status.origin.source.starts_with(children::SOURCE_PREFIX) {
            status.origin.source.clone_from(&ref_name);
        }
        status.origin.branch = None;
        // Only the newest merge is read, so its jobs must replace those that an earlier one has left pending.
        if is_of_merge {
            status.origin.suite_id = None;
        }
    }
    Ok(Some(ForkBuild { sha, statuses, is_in_fork }))
}

/// `None` for a merge that does not contain the current head.
async fn built_head(client: &Client, project_id: i64, found: &HeadPipeline) -> Result<Option<String>, ForgeError> {
    if !found.is_of_merge {
        return Ok(Some(found.sha.clone()));
    }
    let route = format!("/projects/{project_id}/repository/commits/{}", found.sha);
    let parents =
        |fields: &Value| Some(Vec::from_iter(fields["parent_ids"].as_array().into_iter().flatten().filter_map(commit)));
    let parents = if_visible(client.api.get(&route, parents).await)?;
    Ok(parents.is_some_and(|page| page.body.contains(&found.head)).then(|| found.head.clone()))
}

/// The pipeline, with its jobs if the token can see them.
async fn results(client: &Client, found: HeadPipeline) -> Result<CommitResults, ForgeError> {
    let HeadPipeline { pipeline, project_id, sha, .. } = found;
    let hidden = CommitResults { statuses: Vec::new(), unreadable: None, is_partial: true };
    let mut jobs = if_visible(client.statuses(project_id, "", &sha).await)?.unwrap_or(hidden);
    jobs.statuses.retain(|job| job.origin.suite_id == Some(pipeline.status.id));

    pipelines::combine(client, project_id, jobs, vec![pipeline]).await
}

fn head_pipeline(merge_request: &Value) -> Option<HeadPipeline> {
    let fields = &merge_request["head_pipeline"];
    let mut pipeline = pipelines::parse(fields)?;
    let origin = &mut pipeline.status.origin;
    origin.trigger = Some(if fields["status"] == "skipped" { Trigger::Skipped } else { Trigger::PullRequest });
    if pipeline.status.state == StatusState::Failure && fields["yaml_errors"].is_string() {
        origin.start_failure = Some(StartFailure::InvalidFile);
    }

    let ref_name = fields["ref"].as_str()?;
    Some(HeadPipeline {
        pipeline,
        project_id: fields["project_id"].as_i64().or(merge_request["source_project_id"].as_i64())?,
        sha: commit(&fields["sha"])?,
        is_of_merge: ref_name.starts_with("refs/merge-requests/") && !ref_name.ends_with("/head"),
        head: commit(&merge_request["sha"])?,
    })
}
