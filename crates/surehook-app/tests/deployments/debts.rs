//! A commit is held by the checks that the pushes before it owe. Core's `proof` tests have the cases.

use serde_json::json;
use surehook_app::deliveries::replay;
use surehook_app::{builds, endpoints};
use surehook_test_app::{ForgeSite, TestApp, request};
use surehook_testkit::forge::RunOutcome::{Failed, Passed};
use surehook_testkit::forge::{Dialect, Run};
use surehook_testkit::git::Checkout;
use uuid::Uuid;

use super::{NOTHING, Stage, hosted};
use crate::forges::new_site;

const APP: &str = "acme/app";

/// Pushes a change of one directory, whose own check then reports.
async fn build(stage: &mut Stage<'_>, work: &Checkout<'_>, directory: &str, state: &str) -> String {
    let commit = stage.push(work, &format!("{directory}/file")).await;
    stage.report(&commit, &format!("ci/{directory}"), state).await;
    stage.sent().await;
    commit
}

/// Writes these files on top of the forge's `main`, and fetches the commit.
pub(super) async fn push_to_forge(site: &ForgeSite, files: &[(&str, &str)]) -> String {
    let mock = &site.mock;
    mock.git(APP, ["read-tree", "main"]);
    for &(path, text) in files {
        std::fs::write(mock.path(APP).join("new-file"), text).unwrap();
        let blob = mock.git(APP, ["hash-object", "-w", "new-file"]);
        mock.git(APP, ["update-index", "--add", "--cacheinfo", "100644", &blob, path]);
    }
    let commit = mock.git(APP, ["commit-tree", &mock.git(APP, ["write-tree"]), "-p", "main", "-m", "Change"]);
    mock.git(APP, ["update-ref", "refs/heads/main", &commit]);
    site.fetch(APP).await;
    commit
}

#[tokio::test]
async fn a_workflow_that_failed_on_an_earlier_push_holds_a_green_one_until_its_rerun_passes() {
    let site = new_site(Dialect::Github).await;
    site.create(APP, &[]);
    site.connect(json!({})).await;
    let mut stage = Stage::new(&site.test, "if-passed", json!({})).await;
    let _worker = site.test.start_worker();
    let run = |commit: &str, workflow, outcome| {
        site.mock.add_run(APP, commit, Run { workflow, event: "push", branch: "main" }, outcome)
    };

    let api = "name: API\non: {push: {paths: ['api/**']}}\njobs: {}\n";
    let web = "name: Web\non: {push: {paths: ['web/**']}}\njobs: {}\n";
    let workflows = [(".github/workflows/api.yml", api), (".github/workflows/web.yml", web)];
    let a = push_to_forge(&site, &[workflows[0], workflows[1], ("api/main", "broken")]).await;
    let failed_run = run(&a, "API", Failed);
    let b = push_to_forge(&site, &[("web/page", "text")]).await;
    run(&b, "Web", Passed);

    stage.sent_after(3).await;
    assert_eq!(stage.sent_after(3).await, NOTHING);
    let shown = stage.shown(&b).await;
    assert!(shown.starts_with(&format!("held: \"API\" has failed on the earlier commit {a:.7}")), "{shown}");
    assert_eq!(stage.shown(&a).await, format!("superseded: superseded by {b:.7}"));

    // The forge sends no webhook for the rerun.
    site.mock.rerun(APP, failed_run, Passed);
    let pass_time = "UPDATE status_reads SET changed_at = changed_at - interval '1 minute', started_at = NULL;
                     UPDATE deployments SET due_at = now()";
    site.test.execute(pass_time).await;
    assert_eq!(stage.sent().await, [b]);
}

#[tokio::test]
async fn a_debt_outlives_its_push_and_alerts_until_the_command_that_it_names_is_run() {
    let test = TestApp::new().await;
    let (mut stage, work) = hosted(&test, "if-passed", json!({ "paths": ["web/**"] })).await;
    let _worker = test.start_worker();
    let a = build(&mut stage, &work, "api", "failure").await;
    test.execute("DELETE FROM outbox_attempts; DELETE FROM outbox_deliveries; DELETE FROM outbox_events").await;
    test.execute("DELETE FROM commit_statuses; DELETE FROM expected_builds").await;

    let b = build(&mut stage, &work, "web", "success").await;
    assert_eq!(stage.sent().await, NOTHING);
    assert_eq!(stage.alerts().await, NOTHING);

    // This is how release 0.12.0 stores its decision.
    let clear = "UPDATE deployments SET revision = revision + 1, state = 'cleared' RETURNING state";
    assert_eq!(test.sql.query_one(clear, &[]).await.unwrap().get::<_, &str>(0), "stuck");

    // A restore silences the alerts about a build, and not those about a debt.
    test.execute("UPDATE repositories SET recaptured_at = now(); UPDATE deployments SET state = 'held'").await;
    stage.set(json!({ "expect_within_s": 1 })).await;
    stage.decide_until("EXISTS (SELECT FROM deployments WHERE state = 'stuck')").await;
    assert_eq!(stage.alerts().await, ["deployment_held prod"]);

    let shown = stage.shown(&b).await;
    assert!(shown.contains("ci/api") && shown.contains(&a[..7]), "{shown}");
    let event_id: Uuid = shown.split_once("build dismiss --endpoint prod --event ").unwrap().1[..36].parse().unwrap();
    let dismiss = async |options| builds::dismiss(&test.app, request(options)).await.unwrap().released;
    assert_eq!(dismiss(json!({ "endpoint": "prod" })).await, None);
    assert_eq!(stage.sent().await, NOTHING);
    assert_eq!(dismiss(json!({ "endpoint": "prod", "event_id": event_id })).await, Some(true));
    assert_eq!(stage.sent().await, [b]);
}

#[tokio::test]
async fn only_the_pushes_of_the_ref_count_while_they_are_ancestors() {
    let test = TestApp::new().await;
    test.create_repository("app").await;
    let work = test.checkout("app").await;
    let before_endpoint = work.commit("api/file", "broken").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    let mut stage = Stage::new(&test, "if-passed", json!({})).await;
    stage.report(&before_endpoint, "ci/api", "failure").await;
    let _worker = test.start_worker();

    let merged = work.commit("api/file", "from a pull request").await;
    stage.report(&merged, "ci/api", "failure").await;
    let first = build(&mut stage, &work, "web", "success").await;
    assert_eq!(stage.sent().await, [&*first]);

    build(&mut stage, &work, "api", "failure").await;
    work.ok(["reset", "--quiet", "--hard", &first]).await;
    let replacement = work.commit("web/file", "instead").await;
    test.push(&work, "+HEAD:refs/heads/main").await;
    stage.report(&replacement, "ci/web", "success").await;
    assert_eq!(stage.sent().await, [first, replacement]);
}

#[tokio::test]
async fn a_rebase_that_keeps_a_failed_change_keeps_its_debt() {
    let test = TestApp::new().await;
    let (mut stage, work) = hosted(&test, "if-passed", json!({})).await;
    let _worker = test.start_worker();
    let first = build(&mut stage, &work, "web", "success").await;
    let failed = build(&mut stage, &work, "api", "failure").await;

    work.ok(["reset", "--quiet", "--hard", &first]).await;
    work.commit("web/file", "beneath the failed change").await;
    work.ok(["checkout", &failed, "--", "api/file"]).await;
    let rebased = work.commit("web/other", "with the failed change").await;
    test.push(&work, "+HEAD:refs/heads/main").await;
    stage.report(&rebased, "ci/web", "success").await;
    assert_eq!(stage.sent().await, [&*first]);
    assert!(stage.shown(&rebased).await.starts_with("held: \"ci/api\" has failed"));

    let fix = build(&mut stage, &work, "api", "success").await;
    assert_eq!(stage.sent().await, [first, fix]);
}

#[tokio::test]
async fn forcing_a_commit_leaves_the_debts_of_later_pushes() {
    let test = TestApp::new().await;
    let (mut stage, work) = hosted(&test, "if-passed", json!({})).await;
    let _worker = test.start_worker();
    let a = build(&mut stage, &work, "api", "failure").await;
    build(&mut stage, &work, "jobs", "failure").await;

    let delivery_id = stage.delivery_of(&a).await;
    replay::redeliver(&test.app, delivery_id, request(json!({ "force": true }))).await.unwrap();
    let c = build(&mut stage, &work, "web", "success").await;
    assert!(stage.shown(&c).await.starts_with("held: \"ci/jobs\" has failed"));

    let d = build(&mut stage, &work, "jobs", "success").await;
    assert_eq!(stage.sent().await, [a, d]);
}

#[tokio::test]
async fn a_failure_at_the_start_of_a_long_pause_is_owed_until_the_job_is_removed() {
    let test = TestApp::new().await;
    let (mut stage, work) = hosted(&test, "if-passed", json!({})).await;
    endpoints::pause(&test.app, "prod", "maintenance").await.unwrap();
    work.commit(".drone.yml", "steps: [api, web]").await;
    let a = stage.push(&work, "api/file").await;
    stage.report(&a, "ci/api", "failure").await;
    let mut head = a;
    for _ in 0..=surehook_core::model::proof::PUSHES_READ_MAX {
        head = stage.push(&work, "web/file").await;
    }
    stage.report(&head, "ci/web", "success").await;

    endpoints::resume(&test.app, "prod").await.unwrap();
    let _worker = test.start_worker();
    assert_eq!(stage.sent().await, NOTHING);
    assert!(stage.shown(&head).await.starts_with("held: \"ci/api\" has failed"));

    let removal = stage.push(&work, ".drone.yml").await;
    stage.report(&removal, "ci/web", "success").await;
    assert_eq!(stage.sent().await, [removal]);
}

#[tokio::test]
async fn a_required_status_that_has_failed_before_is_awaited_on_the_next_commit() {
    let test = TestApp::new().await;
    let (mut stage, work) = hosted(&test, "if-passed", json!({ "require_status": ["ci/api"] })).await;
    let _worker = test.start_worker();

    build(&mut stage, &work, "api", "failure").await;
    let commit = build(&mut stage, &work, "web", "success").await;
    let shown = stage.shown(&commit).await;
    assert!(shown.starts_with("waiting: the required status \"ci/api\" has not reported"), "{shown}");

    stage.report(&commit, "ci/api", "success").await;
    assert_eq!(stage.sent().await, [commit]);
}
