//! The forge's verdict on a run decides what is sent. Core's `builds::tests::runs` has the cases.

use jiff::SignedDuration;
use serde_json::json;
use surehook_app::deployments::decide_due;
use surehook_test_app::ForgeSite;
use surehook_testkit::forge::{Dialect, Run, RunOutcome};

use super::{NOTHING, Stage};
use crate::forges::new_site;

const APP: &str = "acme/app";
const CI: Run<'_> = Run { workflow: "CI", event: "push", branch: "main" };

/// Follows a repository whose last three commits have got a run from `build`.
async fn after_builds(dialect: Dialect, build: impl Fn(&ForgeSite, &str, i64)) -> ForgeSite {
    let site = new_site(dialect).await;
    site.create(APP, &[]);
    site.mock.set_clock_offset(SignedDuration::from_mins(-10));
    for _ in 0..3 {
        let commit = site.mock.commit(APP, "main");
        build(&site, &commit, site.mock.add_run(APP, &commit, CI, RunOutcome::Passed));
    }
    site.mock.set_clock_offset(SignedDuration::ZERO);
    site.connect(json!({})).await;
    site
}

async fn prod<'a>(site: &'a ForgeSite, glob: &str) -> Stage<'a> {
    Stage::new(&site.test, "if-passed", json!({ "expect_status": glob, "branches": ["main"] })).await
}

async fn push(site: &ForgeSite) -> String {
    let commit = site.mock.commit(APP, "main");
    site.fetch(APP).await;
    commit
}

/// The commits that the hook has got once the forge has been read again.
async fn sent_after_read(stage: &mut Stage<'_>) -> Vec<String> {
    stage.sent_after(1).await;
    let pass_time = "UPDATE status_reads SET changed_at = changed_at - interval '1 minute', started_at = NULL;
                     UPDATE deployments SET due_at = now() WHERE due_at IS NOT NULL";
    stage.test.execute(pass_time).await;
    stage.sent().await
}

#[tokio::test]
async fn a_selected_job_that_waits_for_another_is_awaited() {
    for dialect in [Dialect::Github, Dialect::Gitlab] {
        let site = after_builds(dialect, |site, _, run| {
            for name in ["test-unit", "test-e2e"] {
                site.mock.set_job(APP, run, name, "success");
            }
        })
        .await;
        let mut stage = prod(&site, "test-*").await;
        let _worker = site.test.start_worker();

        let commit = push(&site).await;
        let run = site.mock.add_run(APP, &commit, CI, RunOutcome::Queued);
        site.mock.set_job(APP, run, "test-unit", "success");
        assert_eq!(sent_after_read(&mut stage).await, NOTHING);
        assert_eq!(stage.shown(&commit).await, "waiting: no status from \"test-e2e\"");

        // The run stays pending, as it does while one of its jobs waits for the deployment.
        site.mock.set_job(APP, run, "test-e2e", "success");
        assert_eq!(sent_after_read(&mut stage).await, [commit]);
        assert_eq!(stage.alerts().await, NOTHING);
    }
}

#[tokio::test]
async fn a_child_pipeline_holds_its_commit_until_it_passes() {
    let site = after_builds(Dialect::Gitlab, |_, _, _| {}).await;
    let mut stage = prod(&site, "*").await;
    let _worker = site.test.start_worker();

    let commit = push(&site).await;
    let parent = site.mock.add_run(APP, &commit, CI, RunOutcome::Passed);
    let child = site.mock.add_child_pipeline(APP, parent, "tests", RunOutcome::Failed);
    assert_eq!(sent_after_read(&mut stage).await, NOTHING);

    site.mock.rerun(APP, child, RunOutcome::Passed);
    assert_eq!(sent_after_read(&mut stage).await, [commit]);
}

#[tokio::test]
async fn a_rerun_that_succeeds_is_sent_despite_a_cancelled_matrix_and_an_allowed_failure() {
    let site = after_builds(Dialect::Github, |_, _, _| {}).await;
    let mut stage = prod(&site, "*").await;
    let _worker = site.test.start_worker();

    let commit = push(&site).await;
    let run = site.mock.add_run(APP, &commit, CI, RunOutcome::Cancelled);
    site.mock.set_job(APP, run, "test (${{ matrix.os }})", "cancelled");
    assert_eq!(sent_after_read(&mut stage).await, NOTHING);

    site.mock.rerun(APP, run, RunOutcome::Passed);
    site.mock.set_job(APP, run, "nightly", "failure");
    site.mock.set_run_state(APP, run, "success");
    assert_eq!(sent_after_read(&mut stage).await, [commit.as_str()], "{}", stage.shown(&commit).await);
}

#[tokio::test]
async fn a_neutral_check_is_no_proof_and_the_merge_queues_run_is() {
    let site = after_builds(Dialect::Github, |_, _, _| {}).await;
    let mut stage = prod(&site, "*").await;
    let _worker = site.test.start_worker();

    let commit = push(&site).await;
    site.mock.add_run(APP, &commit, CI, RunOutcome::Skipped);
    site.mock.set_app_check_run(APP, &commit, "circleci-checks", "scan", Some("neutral"));
    assert_eq!(sent_after_read(&mut stage).await, NOTHING);

    let commit = site.mock.commit(APP, "main");
    let queue = Run { event: "merge_group", branch: "gh-readonly-queue/main/pr-1-abc", ..CI };
    site.mock.add_run(APP, &commit, queue, RunOutcome::Passed);
    site.fetch(APP).await;
    site.mock.add_run(APP, &commit, CI, RunOutcome::Skipped);
    assert_eq!(sent_after_read(&mut stage).await, [commit]);
}

#[tokio::test]
async fn tests_that_follow_a_manual_job_hold_the_deployment() {
    let site = after_builds(Dialect::Gitlab, |site, _, run| site.mock.set_job(APP, run, "test", "success")).await;
    let mut stage = prod(&site, "*").await;
    let _worker = site.test.start_worker();

    let commit = push(&site).await;
    let run = site.mock.add_run(APP, &commit, CI, RunOutcome::Passed);
    for (name, state) in [("approve", "manual"), ("test", "created"), ("deploy-prod", "manual"), ("notify", "created")]
    {
        site.mock.set_job(APP, run, name, state);
    }
    site.mock.set_run_state(APP, run, "manual");
    assert_eq!(sent_after_read(&mut stage).await, NOTHING);
    assert_eq!(stage.shown(&commit).await, "waiting: no status from \"test\"");

    // A list of unstarted jobs that cannot be read is not taken for an empty one.
    let damage = "UPDATE status_origins SET unstarted_jobs = '!' || unstarted_jobs;
                  UPDATE deployments SET due_at = now()";
    site.test.execute(damage).await;
    let error = decide_due(&site.test.database, site.test.storage.storage_id).await.unwrap_err();
    assert!(error.to_string().contains("invalid row in status_origins"), "{error}");
    site.test.execute("UPDATE status_origins SET unstarted_jobs = substr(unstarted_jobs, 2)").await;

    site.mock.set_job(APP, run, "test", "success");
    site.mock.set_run_state(APP, run, "manual");
    assert_eq!(sent_after_read(&mut stage).await, [commit]);
}

#[tokio::test]
async fn a_job_that_a_failure_has_kept_from_starting_is_owed() {
    let site = after_builds(Dialect::Gitlab, |site, _, run| site.mock.set_job(APP, run, "test-api", "success")).await;
    let mut stage = prod(&site, "*").await;
    let _worker = site.test.start_worker();

    let untested = push(&site).await;
    let run = site.mock.add_run(APP, &untested, CI, RunOutcome::Failed);
    site.mock.set_job(APP, run, "test-api", "skipped");
    let commit = push(&site).await;
    site.mock.add_run(APP, &commit, CI, RunOutcome::Passed);
    assert_eq!(sent_after_read(&mut stage).await, NOTHING);
    let shown = stage.shown(&commit).await;
    assert!(
        shown.starts_with(&format!("held: \"test-api\" was kept from starting on the earlier commit {untested:.7}")),
        "{shown}"
    );

    let fix = push(&site).await;
    let run = site.mock.add_run(APP, &fix, CI, RunOutcome::Passed);
    site.mock.set_job(APP, run, "test-api", "success");
    assert_eq!(sent_after_read(&mut stage).await, [fix]);
}

#[tokio::test]
async fn a_failed_push_holds_the_next_one_if_one_poll_finds_both() {
    const API: Run<'_> = Run { workflow: "API", ..CI };
    let site = after_builds(Dialect::Github, |_, _, _| {}).await;
    let mut stage = prod(&site, "* job").await;
    let _worker = site.test.start_worker();

    // The failure of a branch that was merged owes nothing.
    let merged = site.mock.commit(APP, "main");
    site.mock.add_run(APP, &merged, Run { branch: "topic", ..API }, RunOutcome::Failed);
    let first = push(&site).await;
    site.mock.add_run(APP, &first, CI, RunOutcome::Passed);
    assert_eq!(sent_after_read(&mut stage).await, [first.as_str()]);

    let broken = site.mock.commit(APP, "main");
    let failed_run = site.mock.add_run(APP, &broken, API, RunOutcome::Failed);
    let commit = push(&site).await;
    site.mock.add_run(APP, &commit, CI, RunOutcome::Passed);
    assert_eq!(sent_after_read(&mut stage).await, [first.as_str()]);
    let shown = stage.shown(&commit).await;
    assert!(shown.contains(&format!("has failed on the earlier commit {broken:.7}")), "{shown}");

    site.mock.rerun(APP, failed_run, RunOutcome::Passed);
    assert_eq!(sent_after_read(&mut stage).await, [first, commit]);
}

#[tokio::test]
async fn a_workflow_that_follows_the_tests_holds_the_deployment() {
    const IMAGE: Run<'_> = Run { workflow: "Image", event: "workflow_run", branch: "main" };
    let site = after_builds(Dialect::Github, |site, commit, _| {
        site.mock.add_run(APP, commit, IMAGE, RunOutcome::Passed);
    })
    .await;
    let mut stage = prod(&site, "*").await;
    let _worker = site.test.start_worker();

    let commit = push(&site).await;
    site.mock.add_run(APP, &commit, CI, RunOutcome::Passed);
    assert_eq!(sent_after_read(&mut stage).await, NOTHING);
    assert_eq!(stage.shown(&commit).await, "waiting: no status from \"Image\"");

    let image = site.mock.add_run(APP, &commit, IMAGE, RunOutcome::Failed);
    assert_eq!(sent_after_read(&mut stage).await, NOTHING);
    site.mock.rerun(APP, image, RunOutcome::Passed);
    assert_eq!(sent_after_read(&mut stage).await, [commit]);
}
