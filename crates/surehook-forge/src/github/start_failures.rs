//! Finds out whether a failed workflow run executed nothing. Only its jobs show that: a workflow without a `name` is
//! named by its path like an invalid one, and a check run does not say whether its job had a runner.

use serde_json::Value;
use surehook_core::model::builds::status::StartFailure;
use surehook_core::model::forges::ForgeError;

use super::PAGING;
use crate::Client;
use crate::api::if_visible;

/// What a list of runs says about one that failed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct FailedRun {
    id: i64,
    is_startup_failure: bool,
    is_rerun: bool,
    is_named_by_path: bool,
    /// It is for a pull request, and nothing says that the branch is in the repository itself.
    may_need_approval: bool,
}

#[derive(Clone, Debug, PartialEq)]
struct Job {
    id: i64,
    is_skipped: bool,
    has_failed_unstarted: bool,
}

impl FailedRun {
    /// `None` for any other run, also a cancelled one.
    pub(super) fn parse(fields: &Value) -> Option<Self> {
        let is_startup_failure = fields["conclusion"] == "startup_failure";
        if !is_startup_failure && fields["conclusion"] != "failure" {
            return None;
        }

        let event = fields["event"].as_str()?;
        let head_repository = &fields["head_repository"]["id"];
        let is_own_branch = head_repository.is_i64() && *head_repository == fields["repository"]["id"];
        Some(Self {
            id: fields["id"].as_i64()?,
            is_startup_failure,
            is_rerun: fields["run_attempt"].as_i64().is_some_and(|attempt| attempt > 1),
            is_named_by_path: fields["path"].is_string() && fields["name"] == fields["path"],
            may_need_approval: event.starts_with("pull_request") && !is_own_branch,
        })
    }

    /// Costs up to two requests. `None` if any attempt executed something, or the token cannot see that.
    pub(super) async fn start_failure(
        self,
        client: &Client,
        full_name: &str,
    ) -> Result<Option<StartFailure>, ForgeError> {
        if self.is_startup_failure && !self.is_rerun {
            return Ok(Some(StartFailure::Startup));
        }

        let run_route = format!("/repos/{full_name}/actions/runs/{}", self.id);
        let route = format!("{run_route}/jobs?filter=all");
        let jobs = if_visible(client.api.newest(&route, PAGING, Some("jobs"), job, |job| job.id).await)?;
        let Some(jobs) = jobs.filter(|jobs| !jobs.is_partial) else { return Ok(None) };
        if jobs.items.is_empty() {
            return Ok(self.cause_without_jobs());
        }

        let unskipped = Vec::from_iter(jobs.items.iter().filter(|job| !job.is_skipped));
        if unskipped.is_empty() || !unskipped.iter().all(|job| job.has_failed_unstarted) {
            return Ok(None);
        }

        // A job fails in the same way when a person rejects its deployment.
        let is_rejected =
            |reviews: &Value| Some(reviews.as_array()?.iter().any(|review| review["state"] == "rejected"));
        let rejection = if_visible(client.api.get(&format!("{run_route}/approvals"), is_rejected).await)?;
        Ok(rejection.is_some_and(|page| !page.body).then_some(StartFailure::NoSteps))
    }

    fn cause_without_jobs(self) -> Option<StartFailure> {
        if self.is_startup_failure {
            Some(StartFailure::Startup)
        } else if self.may_need_approval {
            // A fork's run that nobody approves ends like this too.
            None
        } else if self.is_named_by_path {
            Some(StartFailure::InvalidFile)
        } else {
            Some(StartFailure::Startup)
        }
    }
}

fn job(fields: &Value) -> Option<Job> {
    let has_steps = fields["steps"].as_array().is_some_and(|steps| !steps.is_empty());
    // GitHub documents null for a job without a runner, and also sends 0.
    let lacks_runner = fields.get("runner_id").is_some_and(|id| id.is_null() || *id == 0);
    let has_failed_unstarted = match fields["conclusion"].as_str() {
        Some("failure") => lacks_runner && !has_steps,
        // In an outage, a run fails while its jobs are cancelled or stay queued.
        Some("cancelled") => !has_steps,
        Some(_) => false,
        None => fields["status"] == "queued" && !has_steps,
    };
    Some(Job {
        id: fields["id"].as_i64().unwrap_or_default(),
        is_skipped: fields["conclusion"] == "skipped",
        has_failed_unstarted,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_job_of_a_failed_run_is_unstarted_if_it_has_no_step() {
        for (status, conclusion, steps, expected) in [
            ("completed", json!("cancelled"), json!([]), true),
            ("queued", json!(null), json!([]), true),
            ("completed", json!("cancelled"), json!([{ "name": "Set up job" }]), false),
            ("in_progress", json!(null), json!([]), false),
            ("completed", json!("success"), json!([]), false),
        ] {
            let fields = json!({ "id": 1, "status": status, "conclusion": conclusion, "steps": steps, "runner_id": 0 });
            assert_eq!(job(&fields).unwrap().has_failed_unstarted, expected, "{fields}");
        }
    }
}
