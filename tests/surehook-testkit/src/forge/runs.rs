//! The mock's workflow runs and pipelines, with their jobs.

use serde_json::{Value, json};

use super::Dialect::{Gitea, Github, Gitlab};
use super::repositories::Report;
use super::{MockForge, PullRequest, Repository, State, bodies};

/// The `source` of a child pipeline on GitLab.
pub(super) const CHILD_SOURCE: &str = "parent_pipeline";

/// A workflow run on GitHub, or a pipeline on GitLab.
#[derive(Clone, Copy, Debug)]
pub struct Run<'a> {
    /// The name of the workflow. Its one job is named `WORKFLOW job`.
    pub workflow: &'a str,
    /// GitHub's `event`, or GitLab's `source`.
    pub event: &'a str,
    /// The branch, or on GitLab a ref such as `refs/merge-requests/1/head`.
    pub branch: &'a str,
}

/// How far a run has come. The last three exist only on GitHub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunOutcome {
    /// Its job waits for a runner.
    Queued,
    /// Its job passed.
    Passed,
    /// Its job ran and failed.
    Failed,
    /// It was cancelled while its job was queued.
    Cancelled,
    /// Nothing had to run.
    Skipped,
    /// It failed without jobs. GitHub names it by its file's path, and GitLab gives it `yaml_errors`.
    InvalidFile,
    /// It has no jobs, and on GitHub the conclusion `startup_failure`.
    StartupFailure,
    /// Its job failed without a runner, because the minutes are used up.
    NoSteps,
    /// It is from a fork, and has no jobs until a person approves it.
    AwaitsApproval,
    /// Nobody approved it, so it failed without jobs. Source: vercel/ai#20279.
    ApprovalExpired,
    /// A reviewer rejected the deployment of its job.
    DeploymentRejected,
}

impl MockForge {
    /// Adds a run with its job, and returns its id.
    pub fn add_run(&self, full_name: &str, sha: &str, run: Run<'_>, outcome: RunOutcome) -> i64 {
        let mut state = self.state.lock();
        let id = state.next_id();
        let dialect = state.dialect;
        let now = state.now().to_string();
        let repository = state.named(full_name);
        let Run { workflow, event, branch } = run;
        let fields = match dialect {
            Github => {
                let path = workflow_path(workflow);
                repository.workflows.entry(workflow.to_owned()).or_insert_with(|| "active".to_owned());
                let earlier = repository.runs.iter().find(|run| run["path"] == path.as_str());
                json!({
                    "workflow_id": earlier.map_or(json!(id), |run| run["workflow_id"].clone()), "path": path,
                    "check_suite_id": id, "event": event, "head_sha": sha, "head_branch": branch,
                    "repository": { "id": repository.id }, "head_repository": { "id": repository.id },
                })
            }
            Gitlab => json!({
                "project_id": repository.id, "source": event, "sha": sha, "ref": branch,
                "web_url": format!("https://forge.example.com/{full_name}/-/pipelines/{id}"),
            }),
            Gitea => panic!("the mock of Gitea has no runs"),
        };
        let common = json!({ "id": id, "name": workflow, "created_at": now, "run_attempt": 0 });
        repository.runs.insert(0, bodies::merged(common, fields));
        state.attempt(full_name, id, outcome);
        id
    }

    /// Runs it again under the same id, with a new job.
    pub fn rerun(&self, full_name: &str, id: i64, outcome: RunOutcome) {
        self.state.lock().attempt(full_name, id, outcome);
    }

    /// Creates or updates a further job of a run. `state` is that of a check run on GitHub, and of a status on GitLab.
    pub fn set_job(&self, full_name: &str, run_id: i64, name: &str, state: &str) {
        let mut forge = self.state.lock();
        let is_github = forge.dialect == Github;
        let run = find(forge.named(full_name), &run_id.to_string()).expect("the run exists").clone();
        let (sha, fields) = if is_github {
            let suite = json!({ "id": run["check_suite_id"], "head_branch": run["head_branch"] });
            let job = json!({ "run_attempt": run["run_attempt"] });
            (&run["head_sha"], json!({ "app": { "slug": "github-actions" }, "check_suite": suite, "job": job }))
        } else {
            (&run["sha"], json!({ "pipeline_id": run_id, "ref": run["ref"], "job": {} }))
        };
        forge.report(full_name, sha.as_str().expect("a commit"), name, state, is_github, fields);
    }

    /// Changes a run without adding a job: GitHub's `conclusion`, or GitLab's `status`. `pending` makes it run.
    pub fn set_run_state(&self, full_name: &str, run_id: i64, state: &str) {
        let mut forge = self.state.lock();
        let (dialect, now) = (forge.dialect, forge.now().to_string());
        let run = forge.named(full_name).runs.iter_mut().find(|run| run["id"] == run_id).expect("the run exists");
        let fields = match (dialect, state) {
            (Github, "pending") => json!({ "status": "in_progress", "conclusion": null }),
            (Github, _) => json!({ "status": "completed", "conclusion": state }),
            (_, "pending") => json!({ "status": "running" }),
            _ => json!({ "status": state }),
        };
        *run = bodies::merged(run.take(), fields);
        run["updated_at"] = now.into();
    }

    /// Gives a pipeline on GitLab a trigger job without a `strategy`, and returns the id of the child that it starts.
    /// The child's one job is named `NAME job`.
    ///
    /// GitLab lists neither for their commit. Source: `dangling_sources` in `app/models/concerns/enums/ci/pipeline.rb`.
    pub fn add_child_pipeline(&self, full_name: &str, parent_id: i64, name: &str, outcome: RunOutcome) -> i64 {
        let parent =
            find(self.state.lock().named(full_name), &parent_id.to_string()).expect("the parent exists").clone();
        let [sha, branch] = ["sha", "ref"].map(|field| parent[field].as_str().expect("a text"));
        let id = self.add_run(full_name, sha, Run { workflow: name, event: CHILD_SOURCE, branch }, outcome);

        let trigger = json!({ "pipeline_id": parent_id, "ref": branch, "child_id": id });
        self.state.lock().report(full_name, sha, name, "success", false, trigger);
        id
    }

    /// Sets `allow_failure` for the jobs with this name on GitLab.
    pub fn allow_failure(&self, full_name: &str, name: &str) {
        for job in self.state.lock().named(full_name).reports.iter_mut().filter(|job| job.context == name) {
            job.fields["allow_failure"] = true.into();
        }
    }

    /// Creates or updates a check run of the GitHub App with this slug. Without a conclusion it is in progress.
    pub fn set_app_check_run(&self, full_name: &str, sha: &str, app: &str, name: &str, conclusion: Option<&str>) {
        self.set_check_run_with(full_name, sha, name, conclusion, json!({ "app": { "slug": app } }));
    }

    /// While it is stalled, GitHub's filtered lists lack the runs that [`Self::add_run`] adds.
    ///
    /// They come from an index that can lag. Source: dawidd6/action-download-artifact#147.
    pub fn set_run_index_stalled(&self, is_stalled: bool) {
        let mut state = self.state.lock();
        state.last_indexed_run = is_stalled.then_some(state.last_id);
    }
}

impl State {
    fn attempt(&mut self, full_name: &str, id: i64, outcome: RunOutcome) {
        let is_github = self.dialect == Github;
        let now = self.now().to_string();
        let repository = self.named(full_name);
        for job in repository.reports.iter_mut().filter(|job| job.fields["pipeline_id"] == id) {
            job.fields["retried"] = true.into();
        }

        let run = repository.runs.iter_mut().find(|run| run["id"] == id).expect("the run exists");
        run["run_attempt"] = (run["run_attempt"].as_i64().unwrap_or(1) + 1).into();
        run["updated_at"] = now.as_str().into();
        let name = format!("{} job", run["name"].as_str().unwrap_or_default());
        let job = if is_github { attempt_workflow(run, outcome, &now) } else { attempt_pipeline(run, outcome, &now) };

        let sha = run[if is_github { "head_sha" } else { "sha" }].as_str().expect("a commit").to_owned();
        if let Some((state, fields)) = job {
            self.report(full_name, &sha, &name, state, is_github, fields);
        }
    }
}

/// Updates a workflow run, and returns the state and the fields of its job.
fn attempt_workflow(run: &mut Value, outcome: RunOutcome, now: &str) -> Option<(&'static str, Value)> {
    use RunOutcome::*;
    let (conclusion, job_state) = match outcome {
        Queued => (None, Some("pending")),
        Passed => (Some("success"), Some("success")),
        Failed | NoSteps | DeploymentRejected => (Some("failure"), Some("failure")),
        Cancelled => (Some("cancelled"), Some("cancelled")),
        Skipped => (Some("skipped"), Some("skipped")),
        InvalidFile | ApprovalExpired => (Some("failure"), None),
        StartupFailure => (Some("startup_failure"), None),
        AwaitsApproval => (Some("action_required"), None),
    };
    run["status"] = if conclusion.is_some() { "completed" } else { "queued" }.into();
    run["conclusion"] = conclusion.into();
    run["run_started_at"] = now.into();
    match outcome {
        InvalidFile => run["name"] = run["path"].clone(),
        AwaitsApproval | ApprovalExpired => run["head_repository"]["id"] = 1.into(),
        DeploymentRejected => run["approvals"] = json!([{ "state": "rejected" }]),
        _ => {}
    }

    let mut job = json!({ "run_attempt": run["run_attempt"] });
    if !matches!(outcome, Passed | Failed) {
        job = bodies::merged(job, json!({ "steps": [], "runner_id": 0 }));
    }
    let suite = json!({ "id": run["check_suite_id"], "head_branch": run["head_branch"] });
    Some((job_state?, json!({ "app": { "slug": "github-actions" }, "check_suite": suite, "job": job })))
}

/// Updates a pipeline, and returns the state and the fields of its job.
fn attempt_pipeline(pipeline: &mut Value, outcome: RunOutcome, now: &str) -> Option<(&'static str, Value)> {
    use RunOutcome::*;
    let (status, job_state, reason) = match outcome {
        Queued => ("pending", Some("pending"), None),
        Passed => ("success", Some("success"), None),
        Failed => ("failed", Some("failure"), Some("script_failure")),
        NoSteps => ("failed", Some("failure"), Some("ci_quota_exceeded")),
        Cancelled => ("canceled", Some("error"), None),
        Skipped => ("skipped", None, None),
        InvalidFile | StartupFailure => ("failed", None, None),
        AwaitsApproval | ApprovalExpired | DeploymentRejected => panic!("GitLab has no {outcome:?}"),
    };
    let started_at = matches!(outcome, Passed | Failed).then_some(now);
    pipeline["status"] = status.into();
    pipeline["started_at"] = started_at.into();
    pipeline["yaml_errors"] = (outcome == InvalidFile).then_some("jobs config should contain a visible job").into();

    let job = json!({ "failure_reason": reason });
    Some((
        job_state?,
        json!({ "pipeline_id": pipeline["id"], "ref": pipeline["ref"], "started_at": started_at, "job": job }),
    ))
}

/// The runs of GitHub Actions: all, or those that the index has for a commit.
pub(super) fn workflow_runs(state: &State, repository: &Repository, sha: Option<&str>) -> Vec<Value> {
    let mut runs = Vec::new();
    for report in repository.reports.iter().rev() {
        let run = report.fields.get("workflow_run").cloned();
        runs.extend(run.map(|run| bodies::merged(json!({ "head_sha": report.sha }), run)));
    }
    runs.extend(repository.runs.iter().cloned());

    if let Some(sha) = sha {
        let is_indexed = |run: &Value| state.last_indexed_run.is_none_or(|last| run["id"].as_i64() <= Some(last));
        runs.retain(|run| run["head_sha"] == sha && is_indexed(run));
    }
    runs
}

/// The body of GitHub's list of workflows.
pub(super) fn workflows(repository: &Repository) -> Value {
    let describe =
        |(name, state): (&String, &String)| json!({ "name": name, "path": workflow_path(name), "state": state });
    let listed = Vec::from_iter(repository.workflows.iter().map(describe));
    json!({ "total_count": listed.len(), "workflows": listed })
}

fn workflow_path(name: &str) -> String {
    format!(".github/workflows/{}.yml", name.to_lowercase().replace(' ', "-"))
}

pub(super) fn find<'a>(repository: &'a Repository, id: &str) -> Option<&'a Value> {
    let id: i64 = id.parse().ok()?;
    repository.runs.iter().find(|run| run["id"] == id)
}

/// The jobs of all attempts, newest first. A check run has had a runner, unless its field `job` says otherwise. On
/// GitLab, a status without that field is from another CI server.
pub(super) fn jobs(state: &State, repository: &Repository, run: &Value) -> Vec<Value> {
    let is_job = |report: &&Report| match state.dialect {
        Github => report.is_check_run && report.fields["check_suite"]["id"] == run["check_suite_id"],
        Gitea | Gitlab => report.fields["pipeline_id"] == run["id"] && report.fields["job"].is_object(),
    };
    let mut jobs = Vec::new();
    for report in repository.reports.iter().rev().filter(is_job) {
        let mut job = bodies::merged(bodies::report(state, report), report.fields.clone());
        if state.dialect == Github {
            job = bodies::merged(job, json!({ "steps": [{ "name": "Set up job" }], "runner_id": 1 }));
        }
        jobs.push(bodies::merged(job, report.fields["job"].clone()));
    }
    jobs
}

/// The trigger jobs of a pipeline, newest first.
pub(super) fn trigger_jobs(state: &State, repository: &Repository, pipeline: &Value) -> Vec<Value> {
    let mut jobs = Vec::new();
    for report in repository.reports.iter().rev().filter(|report| report.fields["pipeline_id"] == pipeline["id"]) {
        if let Some(child) = find(repository, &report.fields["child_id"].to_string()) {
            let job = bodies::merged(bodies::report(state, report), report.fields.clone());
            jobs.push(bodies::merged(job, json!({ "downstream_pipeline": listed_pipeline(child) })));
        }
    }
    jobs
}

/// Whether a status is a job of a child pipeline.
pub(super) fn is_in_child(repository: &Repository, report: &Report) -> bool {
    repository.runs.iter().any(|run| run["source"] == CHILD_SOURCE && run["id"] == report.fields["pipeline_id"])
}

/// A pipeline as a list shows it.
pub(super) fn listed_pipeline(pipeline: &Value) -> Value {
    let mut listed = pipeline.clone();
    if let Some(fields) = listed.as_object_mut() {
        fields.retain(|name, _| name != "yaml_errors" && name != "started_at");
    }
    listed
}

pub(super) fn pipeline_details(pipeline: &Value) -> Value {
    bodies::merged(json!({ "yaml_errors": null, "started_at": null }), pipeline.clone())
}

/// The newest pipeline of a merge request or its branch in the source project, whichever commit it has, and whether
/// or not the token sees that project. Source: `lib/api/entities/merge_request.rb` in gitlabhq.
pub(super) fn head_pipeline(state: &State, pull: &PullRequest) -> Option<Value> {
    let source = state.repositories.iter().find(|repository| repository.id == pull.source_id)?;
    let prefix = format!("refs/merge-requests/{}/", pull.number);
    let is_of_pull = |name: &str| name.starts_with(&prefix) || pull.branch.as_deref() == Some(name);
    source
        .runs
        .iter()
        .find(|run| run["source"] != CHILD_SOURCE && run["ref"].as_str().is_some_and(is_of_pull))
        .map(pipeline_details)
}
