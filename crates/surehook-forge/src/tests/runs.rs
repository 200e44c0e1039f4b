//! What GitHub's workflow runs and GitLab's pipelines say beyond their state, and where else they are found.

use jiff::SignedDuration;
use serde_json::json;
use surehook_core::model::builds::status::{Caveat, StartFailure, StatusState, Trigger};
use surehook_core::model::forges::ForgeStatus;
use surehook_testkit::forge::RunOutcome::{
    ApprovalExpired, AwaitsApproval, Cancelled, DeploymentRejected, Failed, InvalidFile, NoSteps, Passed, Queued,
    Skipped, StartupFailure,
};
use surehook_testkit::forge::{Dialect, Fault, MockForge, Run, TokenKind};
use surehook_testkit::receiver::MockResponse;

use super::{SHA, response, start};
use crate::{Client, EXAMINED_RUNS_MAX, LatestRuns};

const APP: &str = "acme/app";
const FORK: &str = "bob/app";
const PUSH: Run<'_> = Run { workflow: "Test", event: "push", branch: "main" };

struct Site {
    forge: MockForge,
    client: Client,
    id: i64,
}

impl Site {
    async fn start(dialect: Dialect) -> Self {
        let (forge, client) = start(dialect, &[]).await;
        Self { id: forge.create(APP), forge, client }
    }

    /// A GitLab with the merge request 1, from the branch `main` of a fork.
    async fn with_fork() -> Self {
        let site = Self::start(Dialect::Gitlab).await;
        let fork_id = site.forge.create(FORK);
        site.forge.open_pull(APP, SHA, SignedDuration::ZERO);
        site.forge.update_pull(APP, 1, SignedDuration::ZERO, |pull| {
            pull.source_id = fork_id;
            pull.branch = Some("main".into());
        });
        site
    }

    async fn statuses(&self, sha: &str) -> Vec<ForgeStatus> {
        self.client.results(self.id, APP, sha, true, &LatestRuns::default()).await.unwrap().statuses
    }

    /// The start failure on which a commit's run and its jobs agree.
    async fn start_failure(&self, sha: &str) -> Option<StartFailure> {
        let statuses = self.statuses(sha).await;
        let first = statuses[0].origin.start_failure;
        assert!(statuses.iter().all(|status| status.origin.start_failure == first), "{statuses:?}");
        first
    }

    /// Apart from those for trigger jobs, which have their own test.
    fn requests_about_single_runs(&self) -> usize {
        let is_about_one = |path: &str| path.contains("/runs/") || path.contains("/pipelines/");
        let requests = self.forge.requests();
        requests.iter().filter(|request| is_about_one(&request.path) && !request.path.contains("/bridges")).count()
    }
}

#[tokio::test]
async fn only_a_failed_run_that_executed_nothing_has_a_start_failure() {
    // The attempts, the cause, and the further requests with check runs, without them, and on GitLab.
    let cases: [(&[_], _, _); 16] = [
        (&[InvalidFile], Some(StartFailure::InvalidFile), [Some(1), Some(1), Some(1)]),
        (&[StartupFailure], Some(StartFailure::Startup), [Some(0), Some(0), Some(1)]),
        (&[NoSteps], Some(StartFailure::NoSteps), [Some(2), Some(2), Some(1)]),
        (&[NoSteps, NoSteps], Some(StartFailure::NoSteps), [Some(2), Some(2), Some(1)]),
        (&[NoSteps, Queued], None, [Some(0), Some(0), Some(0)]),
        (&[NoSteps, Passed], None, [Some(0), Some(0), Some(0)]),
        (&[NoSteps, Failed], None, [Some(1), Some(1), Some(0)]),
        (&[Failed, NoSteps], None, [Some(1), Some(1), Some(1)]),
        (&[Passed, NoSteps], None, [Some(0), Some(1), Some(1)]),
        (&[Failed, StartupFailure], None, [Some(1), Some(1), None]),
        (&[Failed], None, [Some(1), Some(1), Some(0)]),
        (&[Cancelled], None, [Some(0), Some(0), Some(0)]),
        (&[Skipped], None, [Some(0), Some(0), Some(0)]),
        (&[AwaitsApproval], None, [Some(0), Some(0), None]),
        (&[ApprovalExpired], None, [Some(1), Some(1), None]),
        (&[DeploymentRejected], None, [Some(2), Some(2), None]),
    ];
    let forges = [
        (Dialect::Github, TokenKind::Owner, "pull_request"),
        (Dialect::Github, TokenKind::FineGrained, "pull_request"),
        (Dialect::Gitlab, TokenKind::Owner, "push"),
    ];
    for (column, (dialect, token, event)) in forges.into_iter().enumerate() {
        let site = Site::start(dialect).await;
        site.forge.set_token_kind(token);
        for (number, (attempts, cause, requests)) in cases.into_iter().enumerate() {
            let Some(requests) = requests[column] else { continue };
            let sha = format!("{number:040}");
            let id = site.forge.add_run(APP, &sha, Run { event, ..PUSH }, attempts[0]);
            for outcome in &attempts[1..] {
                site.forge.rerun(APP, id, *outcome);
            }

            let before = site.requests_about_single_runs();
            let found = (site.start_failure(&sha).await, site.requests_about_single_runs() - before);
            assert_eq!(found, (cause, requests), "{dialect:?} {token:?} {attempts:?}");
        }
    }
}

#[tokio::test]
async fn only_a_refusal_of_a_valid_credential_hides_a_part_of_the_results() {
    for (dialect, route, event) in [
        (Dialect::Github, "/check-runs", "push"),
        (Dialect::Github, "/actions/runs", "push"),
        (Dialect::Github, "/releases/", "release"),
        (Dialect::Gitlab, "/pipelines", "push"),
    ] {
        let site = Site::start(dialect).await;
        site.forge.add_run(APP, SHA, Run { event, ..PUSH }, Passed);
        for (status, is_answer) in [(403, true), (404, true), (401, false), (502, false)] {
            site.forge.fail(Fault::Route(route, MockResponse::status(status)));
            let results = site.client.results(site.id, APP, SHA, false, &LatestRuns::default()).await;
            assert_eq!(results.is_ok(), is_answer, "{status} from {route}");
        }
    }
}

#[tokio::test]
async fn a_skipped_job_does_not_count_and_one_that_ran_does() {
    let site = Site::start(Dialect::Github).await;
    let job = json!({ "check_suite": { "id": site.forge.add_run(APP, SHA, PUSH, NoSteps) } });
    site.forge.set_check_run_with(APP, SHA, "deploy", Some("skipped"), job.clone());
    assert_eq!(site.start_failure(SHA).await, Some(StartFailure::NoSteps));

    site.forge.set_check_run_with(APP, SHA, "self-hosted", Some("failure"), job);
    assert_eq!(site.start_failure(SHA).await, None);
}

#[tokio::test]
async fn a_status_of_another_ci_server_is_no_job_without_a_runner() {
    let site = Site::start(Dialect::Gitlab).await;
    site.forge.add_status_with(APP, SHA, "alone", "failure", json!({ "started_at": null }));
    assert_eq!(site.start_failure(SHA).await, None);

    let id = site.forge.add_run(APP, SHA, PUSH, NoSteps);
    site.forge.add_status_with(APP, SHA, "jenkins", "failure", json!({ "pipeline_id": id, "started_at": null }));
    assert_eq!(site.start_failure(SHA).await, None);
}

#[tokio::test]
async fn hidden_jobs_leave_a_failure_as_it_is_and_an_outage_fails_the_read() {
    for dialect in [Dialect::Github, Dialect::Gitlab] {
        let site = Site::start(dialect).await;
        site.forge.add_run(APP, SHA, PUSH, NoSteps);
        for code in [403, 404] {
            site.forge.fail(Fault::Route("/jobs", MockResponse::status(code)));
            assert_eq!(site.start_failure(SHA).await, None, "{dialect:?} {code}");
        }
        site.forge.fail(Fault::Route("/jobs", MockResponse::status(502)));
        assert!(site.client.results(site.id, APP, SHA, true, &LatestRuns::default()).await.is_err());
    }
}

#[tokio::test]
async fn a_flood_of_failed_runs_costs_a_limited_number_of_requests() {
    for dialect in [Dialect::Github, Dialect::Gitlab] {
        let site = Site::start(dialect).await;
        site.forge.add_run(APP, SHA, Run { event: "schedule", ..PUSH }, InvalidFile);
        assert_eq!((site.start_failure(SHA).await, site.requests_about_single_runs()), (None, 0));

        for _ in 0..=EXAMINED_RUNS_MAX {
            site.forge.add_run(APP, SHA, PUSH, InvalidFile);
        }
        site.statuses(SHA).await;
        assert_eq!(site.requests_about_single_runs(), EXAMINED_RUNS_MAX);
    }
}

#[tokio::test]
async fn a_run_of_pull_request_target_or_a_review_is_incidental() {
    let site = Site::start(Dialect::Github).await;
    for event in ["pull_request", "pull_request_target", "pull_request_review"] {
        site.forge.add_run(APP, SHA, Run { workflow: event, event, branch: "topic" }, Passed);
    }
    let statuses = site.statuses(SHA).await;
    assert_eq!(statuses.len(), 6);
    for ForgeStatus { context, origin, .. } in statuses {
        assert_eq!(origin.is_incidental, context.starts_with("pull_request_"), "{context}");
        assert_eq!(origin.trigger, Some(Trigger::PullRequest));
    }
}

#[tokio::test]
async fn the_latest_runs_complete_a_list_that_lags() {
    let site = Site::start(Dialect::Github).await;
    for _ in 0..100 {
        site.forge.add_run(APP, &"a".repeat(40), PUSH, Passed);
    }
    site.forge.add_run(APP, SHA, Run { workflow: "Label", ..PUSH }, Passed);
    site.forge.set_run_index_stalled(true);
    site.forge.add_run(APP, SHA, PUSH, NoSteps);
    assert!(site.statuses(SHA).await.iter().all(|status| status.context != "Test"));

    let before = site.forge.counts().api;
    let latest = site.client.latest_runs(APP).await.unwrap();
    assert_eq!(site.forge.counts().api - before, 1);
    let completed = site.client.results(site.id, APP, SHA, true, &latest).await.unwrap().statuses;
    site.forge.set_run_index_stalled(false);
    let indexed = site.statuses(SHA).await;
    assert!(completed.len() == 4 && indexed.iter().all(|status| completed.contains(status)), "{completed:?}");
}

#[tokio::test]
async fn a_repository_without_runs_needs_no_request_for_those_of_a_commit() {
    let site = Site::start(Dialect::Github).await;
    let none = site.client.latest_runs(APP).await.unwrap();
    let requests = async |latest: &LatestRuns| {
        let before = site.forge.counts().api;
        site.client.results(site.id, APP, SHA, true, latest).await.unwrap();
        site.forge.counts().api - before
    };
    assert_eq!(requests(&none).await + 1, requests(&LatestRuns::default()).await);

    site.forge.add_run(APP, SHA, PUSH, Passed);
    let first_run = site.client.results(site.id, APP, SHA, true, &none).await.unwrap().statuses;
    assert_eq!(first_run, site.statuses(SHA).await);
}

#[tokio::test]
async fn a_build_in_a_fork_belongs_to_the_merge_request_and_the_commit_that_it_names() {
    let site = Site::with_fork().await;
    let build = async || site.client.fork_build(site.id, 1).await.unwrap();
    assert!(build().await.is_none());

    site.forge.add_run(FORK, SHA, Run { branch: "other", ..PUSH }, Failed);
    site.forge.add_run(FORK, SHA, PUSH, Passed);
    site.forge.push_to_pull(APP, 1, &"b".repeat(40), SignedDuration::ZERO);
    for (is_hidden, contexts) in [(false, &["Test job", "pipeline"][..]), (true, &["pipeline"])] {
        site.forge.update(FORK, |fork| fork.is_hidden = is_hidden);
        let found = build().await.unwrap();
        assert_eq!(found.sha, SHA);
        assert_eq!(Vec::from_iter(found.statuses.iter().map(|status| status.context.as_str())), contexts);
        for ForgeStatus { state, origin, .. } in found.statuses {
            assert_eq!(
                (state, origin.trigger, origin.branch),
                (StatusState::Success, Some(Trigger::PullRequest), None)
            );
        }
    }

    for (outcome, cause) in [(InvalidFile, Some(StartFailure::InvalidFile)), (Failed, None)] {
        site.forge.add_run(FORK, SHA, PUSH, outcome);
        assert_eq!(build().await.unwrap().statuses[0].origin.start_failure, cause);
    }
}

#[tokio::test]
async fn the_build_of_a_merge_counts_only_for_the_head_that_it_contains() {
    let site = Site::with_fork().await;
    let run = Run { event: "merge_request_event", branch: "refs/merge-requests/1/merge", ..PUSH };
    site.forge.add_run(FORK, &"c".repeat(40), run, Passed);
    site.forge.update(FORK, |fork| fork.is_hidden = true);
    for (parent, expected) in [(SHA, Some(SHA)), (&"b".repeat(40), None)] {
        let commit = json!({ "parent_ids": ["a".repeat(40), parent] }).to_string();
        site.forge.fail(Fault::Route("/101/repository/commits/", response(200, &[], &commit)));
        let found = site.client.fork_build(site.id, 1).await.unwrap();
        assert_eq!(found.map(|build| build.sha).as_deref(), expected);
    }
}

/// The context and the state of each status, sorted.
fn states(statuses: &[ForgeStatus]) -> String {
    let mut sorted = Vec::from_iter(statuses);
    sorted.sort_by_key(|status| status.context.clone());
    Vec::from_iter(sorted.iter().map(|status| format!("{} {}", status.context, status.state))).join(", ")
}

#[tokio::test]
async fn a_child_pipeline_is_part_of_its_parent() {
    let site = Site::start(Dialect::Gitlab).await;
    let parent = site.forge.add_run(APP, SHA, PUSH, Passed);
    let child = site.forge.add_child_pipeline(APP, parent, "api", Queued);
    let expected = |state| format!("Test job success, api {state}, api job {state}, pipeline {state}");
    assert_eq!(states(&site.statuses(SHA).await), expected("pending"));
    for (outcome, state) in [(Failed, "failure"), (Cancelled, "error"), (Passed, "success")] {
        site.forge.rerun(APP, child, outcome);
        assert_eq!(states(&site.statuses(SHA).await), expected(state));
    }

    site.forge.set_run_state(APP, child, "manual");
    assert_eq!(states(&site.statuses(SHA).await), expected("success"));

    site.forge.add_child_pipeline(APP, child, "e2e", Failed);
    let nested = "Test job success, api failure, api job success, e2e job failure, pipeline failure";
    assert_eq!(states(&site.statuses(SHA).await), nested);

    site.forge.allow_failure(APP, "api");
    let statuses = site.statuses(SHA).await;
    assert_eq!(states(&statuses), nested.replace("failure", "success"));
    let allowed = statuses.iter().filter(|status| status.origin.caveat == Some(Caveat::AllowedFailure));
    assert_eq!(Vec::from_iter(allowed.map(|status| &status.context)), ["e2e job"]);
}

#[tokio::test]
async fn children_cost_a_limited_number_of_requests_and_a_schedules_cost_none() {
    let site = Site::start(Dialect::Gitlab).await;
    let requests = || site.forge.requests().iter().filter(|request| request.path.contains("/pipelines/")).count();
    let nightly = site.forge.add_run(APP, SHA, Run { event: "schedule", ..PUSH }, Passed);
    site.forge.add_child_pipeline(APP, nightly, "nightly", Failed);
    site.forge.add_run(APP, SHA, PUSH, Passed);
    assert!(site.statuses(SHA).await.iter().all(|status| status.state == StatusState::Success));
    assert_eq!(requests(), 1);

    for failed in [0, EXAMINED_RUNS_MAX] {
        let sha = format!("{failed:040}");
        let parent_id = site.forge.add_run(APP, &sha, PUSH, Passed);
        for number in 0..=EXAMINED_RUNS_MAX {
            site.forge.add_child_pipeline(
                APP,
                parent_id,
                &number.to_string(),
                if number == failed { Failed } else { Passed },
            );
        }
        let before = requests();
        let results = site.client.results(site.id, APP, &sha, true, &LatestRuns::default()).await.unwrap();
        assert!(results.is_partial && states(&results.statuses).ends_with("pipeline failure"));
        assert_eq!(requests() - before, 2 * EXAMINED_RUNS_MAX - 1);
    }
}

#[tokio::test]
async fn a_check_run_that_a_step_has_created_is_no_job_of_its_suites_run() {
    let site = Site::start(Dialect::Github).await;
    let id = site.forge.add_run(APP, SHA, PUSH, Passed);
    let report = json!({
        "app": { "slug": "github-actions" }, "check_suite": { "id": id },
        "details_url": "https://github.com/acme/app/runs/7",
    });
    site.forge.set_check_run_with(APP, SHA, "Test report", Some("failure"), report);

    let statuses = site.statuses(SHA).await;
    let jobs = statuses.iter().filter(|status| status.origin.parent_run_id == Some(id));
    assert_eq!(Vec::from_iter(jobs.map(|job| &job.context)), ["Test job"]);
}

#[tokio::test]
async fn a_success_of_older_gitea_can_be_a_skipped_job() {
    let site = Site::start(Dialect::Gitea).await;
    for (description, is_skipped) in [("Has been skipped", true), ("Successful in 3s", false)] {
        site.forge.add_status_with(APP, SHA, "CI / test (push)", "success", json!({ "description": description }));
        assert_eq!(site.statuses(SHA).await[0].origin.is_skipped, is_skipped);
    }
}
