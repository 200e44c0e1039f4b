//! Reads why a repository may have no runs: GitHub disables workflows, and deletes old runs.

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use surehook_core::model::builds::sample::{DisabledBy, ListedWorkflow, title_of};
use surehook_core::model::forges::ForgeError;

use super::PAGING;
use crate::api::{escaped, if_visible};
use crate::{Client, LatestRuns, time};

/// An owner can have results deleted after this time at the earliest.
const RETENTION_MIN: SignedDuration = SignedDuration::from_hours(24);
const DEFAULT_RETENTION: SignedDuration = SignedDuration::from_hours(90 * 24);

pub(super) async fn list(client: &Client, full_name: &str) -> Result<Vec<ListedWorkflow>, ForgeError> {
    let route = format!("/repos/{full_name}/actions/workflows?per_page={}", PAGING.size);
    Ok(if_visible(client.api.first_page(&route, "workflows", workflow).await)?.unwrap_or_default())
}

/// The owner's period cannot be read, so only an older run shows that the results from a time are still stored.
pub(super) async fn may_have_deleted_results(
    client: &Client,
    full_name: &str,
    built_at: Timestamp,
    latest: &LatestRuns,
) -> Result<bool, ForgeError> {
    let age = client.clock().map_or(SignedDuration::MAX, |now| now.duration_since(built_at));
    let is_older = |fields: &Value| time(&fields["created_at"]).is_some_and(|created_at| created_at <= built_at);
    if age < RETENTION_MIN || latest.runs.iter().any(|run| is_older(&run.fields)) {
        return Ok(false);
    }
    if latest.runs.is_empty() {
        return Ok(age > DEFAULT_RETENTION);
    }

    let created = escaped(&format!("<={built_at:.0}"));
    let route = format!("/repos/{full_name}/actions/runs?created={created}&per_page=1");
    let older = client.api.first_page(&route, "workflow_runs", |fields| is_older(fields).then_some(())).await;
    Ok(if_visible(older)?.unwrap_or_default().is_empty())
}

/// `None` for one without a file, such as Dependabot's, and for one that a fork has never enabled.
fn workflow(fields: &Value) -> Option<ListedWorkflow> {
    fields["path"].as_str().filter(|path| path.starts_with(".github/workflows/"))?;
    let disabled_by = match fields["state"].as_str()? {
        "active" => None,
        "disabled_inactivity" => Some(DisabledBy::Forge),
        "disabled_manually" => Some(DisabledBy::Person),
        _ => return None,
    };
    Some(ListedWorkflow { name: title_of(fields["name"].as_str()?), disabled_by })
}
