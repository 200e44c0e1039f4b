//! A commit passes only by its build. Core's `passed` tests have the cases.

use serde_json::json;
use surehook_app::builds;
use surehook_app::pushes::progress::ProgressResult::{Failure, NotSent, Pending, Success};
use surehook_test_app::{ForgeSite, request};
use surehook_testkit::forge::{Dialect, Run, RunOutcome};
use surehook_testkit::receiver::Receiver;

use super::deadlines::{assert_status, progress_of};
use super::forge_results::{APP, deliver, prepare, push};
use crate::problems::{assert_cleared, assert_reported};

/// Lets the wait for absent statuses end.
async fn age_statuses(site: &ForgeSite) {
    site.test.execute("UPDATE endpoints SET expect_within_s = 1 WHERE name = 'ci'").await;
    site.test.execute("UPDATE commit_statuses SET created_at = created_at - interval '5 seconds'").await;
}

/// Gives `main` a commit with these workflows, each of which starts for any push.
async fn push_workflows(site: &ForgeSite, names: &[&str]) -> String {
    let mock = &site.mock;
    for name in names {
        std::fs::write(mock.path(APP).join("new-file"), format!("name: {name}\non: push\njobs: {{}}\n")).unwrap();
        let blob = mock.git(APP, ["hash-object", "-w", "new-file"]);
        let path = format!(".github/workflows/{}.yml", name.to_lowercase());
        mock.git(APP, ["update-index", "--add", "--cacheinfo", "100644", &blob, &path]);
    }
    let sha = mock.git(APP, ["commit-tree", &mock.git(APP, ["write-tree"]), "-p", "main", "-m", "Change"]);
    mock.git(APP, ["update-ref", "refs/heads/main", &sha]);
    deliver(site).await;
    sha
}

#[tokio::test]
async fn a_build_is_unconfirmed_without_a_workflow_that_must_start_until_an_operator_accepts_that() {
    for expect_builds in ["usual", "all"] {
        let receiver = Receiver::accepting().await;
        let (site, _) = prepare(Dialect::Github, &receiver, json!({ "expect_builds": expect_builds })).await;
        let test = &site.test;
        let _worker = test.start_worker();
        let mut check = test.start_deadline_check().await;
        let run = |sha: &str, workflow| {
            site.mock.add_run(APP, sha, Run { workflow, event: "push", branch: "main" }, RunOutcome::Passed);
        };
        let mut survey = async || {
            check.states_after(2).await;
            deliver(&site).await;
            test.execute("UPDATE expected_builds SET survey_due_at = now() WHERE survey_due_at IS NOT NULL").await;
            check.states_after(2).await;
        };

        let complete = push_workflows(&site, &["Lint", "Tests"]).await;
        run(&complete, "Lint");
        run(&complete, "Tests");
        assert_status(test, &complete, Success, "ci passed").await;
        survey().await;

        let partial = push_workflows(&site, &["Lint", "Tests"]).await;
        run(&partial, "Lint");
        assert_status(test, &partial, Pending, "ci running no status from \"Tests\"").await;
        survey().await;
        age_statuses(&site).await;
        assert_status(test, &partial, Failure, "no status from \"Tests\"").await;
        let unconfirmed = test.builds(json!({ "state": "unconfirmed" })).await;
        assert_eq!(Vec::from_iter(unconfirmed.iter().map(|build| &build["commit"])), [&json!(partial)]);
        assert_cleared(test, "build_missing").await;

        let explanation = progress_of(test, &partial).await.explanation.unwrap();
        assert!(explanation.ends_with("build dismiss --endpoint ci --stopped --repo acme/app"), "{explanation}");
        let acceptance = json!({ "endpoint": "ci", "stopped": true, "repository": APP });
        builds::dismiss(&test.app, request(acceptance)).await.unwrap();
        assert_status(test, &partial, Success, "ci passed").await;
    }
}

#[tokio::test]
async fn an_endpoint_that_expects_no_build_does_not_let_an_unconfirmed_one_pass() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Gitea, &receiver, json!({ "expect_builds": "usual" })).await;
    let test = &site.test;
    test.add_endpoint("chat", &receiver.url("/"), json!({ "repository": "*", "format": "slack" })).await;
    test.add_endpoint("archive", &receiver.url("/"), json!({ "repository": "*" })).await;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;

    let sha = push(&site, "main").await;
    assert_eq!(check.states_after(2).await, "dismissed");
    assert_status(test, &sha, NotSent, "chat delivered").await;
    assert_eq!(progress_of(test, &sha).await.delivery_result, Success);
}

#[tokio::test]
async fn an_endpoint_that_expects_no_build_does_not_let_a_push_pass_that_the_expecting_one_filters() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Gitea, &receiver, json!({ "branches": ["stable"] })).await;
    let test = &site.test;
    test.add_endpoint("archive", &receiver.url("/"), json!({ "repository": "*" })).await;
    let _worker = test.start_worker();

    let sha = push(&site, "main").await;
    site.mock.add_status_with(APP, &sha, "Review", "success", json!({}));
    assert_status(test, &sha, NotSent, "only ci can confirm a build").await;
    assert_eq!(progress_of(test, &sha).await.pushes[0].outcome.as_ref().unwrap().to_string(), "delivered");

    test.execute("UPDATE endpoints SET expect_status = NULL, expect_within_s = NULL WHERE name = 'ci'").await;
    assert_status(test, &sha, Success, "archive passed").await;
}

#[tokio::test]
async fn a_workflow_that_has_never_run_is_awaited_until_a_later_build_has_it() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Github, &receiver, json!({ "expect_builds": "all" })).await;
    let test = &site.test;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let run = |sha: &str, workflow| {
        site.mock.add_run(APP, sha, Run { workflow, event: "push", branch: "main" }, RunOutcome::Passed);
    };

    let first = push_workflows(&site, &["Lint"]).await;
    run(&first, "Lint");
    assert_status(test, &first, Success, "ci passed").await;
    check.states_after(2).await;
    deliver(&site).await;
    test.execute("UPDATE expected_builds SET survey_due_at = now() WHERE survey_due_at IS NOT NULL").await;
    check.states_after(2).await;

    let partial = push_workflows(&site, &["Lint", "Tests"]).await;
    run(&partial, "Lint");
    assert_status(test, &partial, Pending, "no status from \"Tests\"").await;

    let complete = push_workflows(&site, &["Lint", "Tests"]).await;
    run(&complete, "Lint");
    run(&complete, "Tests");
    assert_status(test, &complete, Success, "ci passed").await;
    assert_status(test, &partial, Success, "on the later commit").await;
}

#[tokio::test]
async fn a_job_that_gitea_reports_as_skipped_without_a_run_is_a_missing_build() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Gitea, &receiver, json!({ "send": "never" })).await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    let sha = push(&site, "main").await;
    site.mock.add_status_with(APP, &sha, "Tests / unit (push)", "skipped", json!({ "target_url": "" }));
    assert_eq!(check.states_after(2).await, "missing");
    assert_status(&site.test, &sha, Failure, "ci missing").await;
    assert_reported(&site.test, "build_missing").await;
}
