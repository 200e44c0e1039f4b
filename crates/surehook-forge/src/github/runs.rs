//! Reads the check runs and the workflow runs of a commit as statuses.
//!
//! A job of GitHub Actions is a check run. Only its workflow run says what triggered it, and a workflow run can have no
//! jobs, as when its file is broken or it awaits approval.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use surehook_core::model::builds::INCIDENTAL_EVENTS;
use surehook_core::model::builds::status::{AWAITS_APPROVAL, Caveat, StartFailure, StatusOrigin, StatusState, Trigger};
use surehook_core::model::forges::{ForgeError, ForgeStatus, JobStart};

use super::PAGING;
use super::start_failures::FailedRun;
use crate::api::{Newest, escaped, if_visible, visibility};
use crate::dialect::{ForgeCommit, LatestRun, LatestRuns};
use crate::{Client, CommitResults, EXAMINED_RUNS_MAX, line, text, time};

/// The app whose check suites are workflow runs.
const ACTIONS: &str = "github-actions";
/// The fields of a run that are read, apart from the ids of its two repositories. The others take kilobytes.
const RUN_FIELDS: &str = "id check_suite_id workflow_id event head_branch name path status conclusion html_url \
    run_attempt created_at run_started_at updated_at";

#[derive(Clone, Debug, PartialEq)]
struct WorkflowRun {
    suite_id: i64,
    workflow_id: i64,
    event: String,
    path: Option<String>,
    branch: Option<String>,
    /// The state of the whole run, with the workflow's name as its context.
    status: Option<ForgeStatus>,
    failed: Option<FailedRun>,
}

/// Adds the runs of a commit to its plain statuses.
pub(super) async fn add(
    client: &Client,
    ForgeCommit { full_name, sha, is_private, latest, .. }: ForgeCommit<'_>,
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

    // A job shows that the first run has started since the latest ones were read.
    if latest.has_none && statuses.iter().all(|status| status.creator.as_deref() != Some(ACTIONS)) {
        return Ok(CommitResults { statuses, unreadable, is_partial });
    }

    let mut runs = match Box::pin(workflow_runs(client, full_name, sha)).await {
        // The suites and their times then tell the check runs apart.
        Err(ForgeError::NotFound(_)) => Vec::new(),
        Err(error) if error.is_absence() => {
            unreadable = unreadable.as_deref().map(visibility::without_actions);
            Vec::new()
        }
        Err(error) => return Err(error),
        Ok(runs) => {
            is_partial |= runs.is_partial;
            runs.items
        }
    };

    for run in latest.of_commit(sha).filter_map(|run| workflow_run(&run.fields)) {
        if runs.iter().all(|listed| listed.suite_id != run.suite_id) {
            runs.push(run);
        }
    }

    let released_tags = Box::pin(released_tags(client, full_name, &runs)).await?;
    let mut examined = 0;
    for run in runs {
        let mut start_failure = None;
        if let Some(failed) = run.failed.filter(|_| examined < EXAMINED_RUNS_MAX && run.may_be_unstarted(&statuses)) {
            examined += 1;
            start_failure = Box::pin(failed.start_failure(client, full_name)).await?;
        }
        run.add_to(&mut statuses, start_failure, &released_tags);
    }
    Ok(CommitResults { statuses, unreadable, is_partial })
}

/// The tags of the runs that a release has started, and not a prerelease.
async fn released_tags(client: &Client, full_name: &str, runs: &[WorkflowRun]) -> Result<Vec<String>, ForgeError> {
    let of_releases = runs.iter().filter(|run| trigger(&run.event) == Some(Trigger::Release));
    let tags = BTreeSet::from_iter(of_releases.filter_map(|run| run.branch.clone()));

    let mut released = Vec::new();
    for tag in tags.into_iter().take(EXAMINED_RUNS_MAX) {
        if if_visible(has_release(client, full_name, &tag).await)? == Some(true) {
            released.push(tag);
        }
    }
    Ok(released)
}

/// See [`Client::has_release`]. This route omits drafts.
pub(super) async fn has_release(client: &Client, full_name: &str, tag: &str) -> Result<bool, ForgeError> {
    let release = client.read_object(&format!("/repos/{full_name}/releases/tags/{}", escaped(tag))).await?;
    Ok(release.is_some_and(|release| release["prerelease"] == false))
}

/// GitHub takes a list with a filter from an index that can lag, and this list from its database.
pub(super) async fn latest(client: &Client, full_name: &str) -> Result<LatestRuns, ForgeError> {
    // The last parameter only shortens each run.
    let route = format!("/repos/{full_name}/actions/runs?per_page={}&exclude_pull_requests=true", PAGING.size);
    let runs = if_visible(client.api.first_page(&route, "workflow_runs", latest_run).await)?;
    let has_none = runs.as_ref().is_some_and(Vec::is_empty);
    Ok(LatestRuns { runs: runs.unwrap_or_default(), has_none })
}

fn latest_run(fields: &Value) -> Option<LatestRun> {
    let mut kept = Value::from_iter(RUN_FIELDS.split_whitespace().map(|name| (name, fields[name].clone())));
    for name in ["repository", "head_repository"] {
        kept[name] = json!({ "id": fields[name]["id"] });
    }
    let is_for_push = fields["event"].as_str().and_then(trigger) == Some(Trigger::Push);
    Some(LatestRun { id: fields["id"].as_i64()?, sha: line(&fields["head_sha"])?, is_for_push, fields: kept })
}

impl WorkflowRun {
    /// Whether it can be the build of an update, and no check run shows that it executed something.
    fn may_be_unstarted(&self, statuses: &[ForgeStatus]) -> bool {
        let mut jobs = statuses.iter().filter(|status| status.origin.suite_id == Some(self.suite_id));
        let has_passed_job = jobs.any(|job| job.state == StatusState::Success && !job.origin.is_skipped);
        !has_passed_job && trigger(&self.event) != Some(Trigger::Unrelated)
    }

    /// Completes the origins of its jobs, and adds its own status.
    fn add_to(self, statuses: &mut Vec<ForgeStatus>, start_failure: Option<StartFailure>, released_tags: &[String]) {
        let is_released = self.branch.as_ref().is_some_and(|tag| released_tags.contains(tag));
        let trigger = match trigger(&self.event) {
            // The run of a prerelease does not show that a release starts one.
            Some(Trigger::Release) if !is_released => Some(Trigger::Manual),
            other => other,
        };
        let subject = match trigger {
            Some(Trigger::PullRequest) => "pull request",
            Some(Trigger::Unrelated) => "different event",
            _ => "ref",
        };
        let source = format!("workflow {} for a {subject}", self.workflow_id);
        let complete = |origin: &mut StatusOrigin, source: String| {
            origin.source = source;
            origin.branch.clone_from(&self.branch);
            origin.trigger = trigger;
            origin.event = Some(self.event.clone());
            origin.path.clone_from(&self.path);
            origin.is_incidental = INCIDENTAL_EVENTS.contains(&self.event.as_str());
            origin.start_failure = start_failure;
        };

        for job in statuses.iter_mut().filter(|status| status.origin.suite_id == Some(self.suite_id)) {
            complete(&mut job.origin, source.clone());
            // Every further suite of one workflow and branch is a rerun.
            job.origin.suite_id = None;
            job.origin.parent_run_id = self.status.as_ref().map(|run| run.id).filter(|id| is_job_of(job, *id));
        }
        if let Some(mut status) = self.status {
            complete(&mut status.origin, format!("run of {source}"));
            statuses.push(status);
        }
    }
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
        "workflow_dispatch" => Some(Trigger::Manual),
        "release" => Some(Trigger::Release),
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

fn caveat(fields: &Value) -> Option<Caveat> {
    (fields["conclusion"] == "neutral").then_some(Caveat::Neutral)
}

/// Whether a check run is a job of this run. One that a step creates through the API, such as a test report, joins the
/// suite of any run of its commit, and has no effect on that run's conclusion. Only its link differs.
fn is_job_of(check_run: &ForgeStatus, run_id: i64) -> bool {
    check_run.target_url.as_ref().is_some_and(|url| url.contains(&format!("/actions/runs/{run_id}/job")))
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
        start: JobStart::Started,
        origin: StatusOrigin {
            source: format!("app {}", app.unwrap_or_default()),
            suite_id: fields["check_suite"]["id"].as_i64(),
            run_id: fields["id"].as_i64(),
            // Another app's suite keeps the commit's first branch, also for the builds of later ones.
            branch: line(&fields["check_suite"]["head_branch"]).filter(|_| fields["app"]["slug"] == ACTIONS),
            started_at: time(&fields["started_at"]),
            is_skipped: fields["conclusion"] == "skipped",
            caveat: caveat(fields),
            ..StatusOrigin::default()
        },
    })
}

fn workflow_run(fields: &Value) -> Option<WorkflowRun> {
    Some(WorkflowRun {
        suite_id: fields["check_suite_id"].as_i64()?,
        workflow_id: fields["workflow_id"].as_i64()?,
        event: text(&fields["event"])?,
        path: line(&fields["path"]).map(|path| without_ref(&path).to_owned()),
        branch: line(&fields["head_branch"]),
        status: workflow_status(fields),
        failed: FailedRun::parse(fields),
    })
}

/// The path of a run can end with a ref, as in `.github/workflows/ci.yml@main`.
fn without_ref(path: &str) -> &str {
    let ends_file = |(at, _): &(usize, &str)| matches!(path[..*at].rsplit_once('.'), Some((_, "yml" | "yaml")));
    path.match_indices('@').find(ends_file).map_or(path, |(at, _)| &path[..at])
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
        start: JobStart::Started,
        origin: StatusOrigin {
            run_id: Some(id),
            started_at: time(&fields["run_started_at"]).or(time(&fields["created_at"])),
            is_skipped: fields["conclusion"] == "skipped",
            caveat: caveat(fields),
            ..StatusOrigin::default()
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_a_run_loses_only_its_ref() {
        for (path, expected) in [("ci.yml", "ci.yml"), ("ci.yaml@refs/heads/a@b", "ci.yaml"), ("a@b.yml", "a@b.yml")] {
            assert_eq!(without_ref(path), expected);
        }
    }
}
