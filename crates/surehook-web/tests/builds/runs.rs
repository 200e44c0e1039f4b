//! The workflow runs of GitHub Actions and the pipelines of GitLab CI decide a build, beside their jobs.

use jiff::Timestamp;
use serde_json::{Value, json};
use surehook_app::endpoints;
use surehook_app::pushes::progress;
use surehook_app::pushes::progress::ProgressResult::{Failure, NotSent, Pending, Success};
use surehook_test_app::{ForgeSite, request, view};
use surehook_testkit::forge::{Dialect, TokenKind};
use surehook_testkit::receiver::Receiver;

use super::deadlines::assert_status;
use super::forge_results::{APP, deliver, prepare, push};
use crate::problems::{assert_cleared, assert_reported};

/// Adds a run, or replaces the one with its id.
fn set_run(site: &ForgeSite, mut run: Value) {
    run["updated_at"] = json!(Timestamp::now());
    site.mock.update(APP, |repository| {
        repository.runs.retain(|other| other["id"] != run["id"]);
        repository.runs.push(run);
    });
}

#[tokio::test]
async fn a_workflow_run_says_what_started_it_and_why_it_waits() {
    for is_fine_grained in [false, true] {
        let receiver = Receiver::accepting().await;
        let options = json!({ "send": "never", "expect_result_within_s": 3600 });
        let (site, _) = prepare(Dialect::Github, &receiver, options).await;
        let test = &site.test;
        if is_fine_grained {
            site.mock.set_token_kind(TokenKind::FineGrained);
        }
        let _worker = test.start_worker();
        let mut check = test.start_deadline_check().await;
        let run = |id: i64, branch: &str, event: &str, status: &str, conclusion: Option<&str>| {
            let sha = site.mock.git(APP, ["rev-parse", branch]);
            let fields = json!({
                "id": id, "name": format!("Workflow {id}"), "workflow_id": id, "check_suite_id": id, "event": event,
                "head_sha": sha, "head_branch": branch, "status": status, "conclusion": conclusion,
            });
            set_run(&site, fields);
            if conclusion == Some("success") {
                let job = json!({ "app": { "slug": "github-actions" }, "check_suite": { "id": id } });
                site.mock.set_check_run_with(APP, &sha, "job", conclusion, job);
            }
        };
        push(&site, "main").await;
        run(1, "main", "schedule", "completed", Some("success"));
        run(2, "main", "workflow_run", "completed", Some("success"));
        let broken = push(&site, "broken").await;
        run(3, "broken", "push", "completed", Some("startup_failure"));
        run(4, "broken", "push", "completed", Some("success"));
        let protected = push(&site, "protected").await;
        run(5, "protected", "push", "waiting", None);
        run(7, "protected", "workflow_run", "completed", Some("failure"));
        push(&site, "no-runner").await;
        run(6, "no-runner", "push", "queued", None);
        assert_eq!(check.states_after(2).await, "missing finished dismissed missing");
        assert_status(test, &broken, Failure, "ci failed Workflow 3: startup_failure").await;
        assert_status(test, &protected, Pending, "ci running Workflow 5: waiting for approval").await;
        let shown = view(Box::pin(progress::of_commit(&test.app, &protected, request(json!({})))).await.unwrap());
        assert_eq!(shown["pushes"][0]["outcome"]["result"], "unconfirmed");
        let alert = assert_reported(test, "build_missing").await;
        assert!(alert["details"].as_str().unwrap().contains("\"Workflow 6\" is still pending"), "{alert}");

        run(5, "protected", "push", "in_progress", None);
        assert_eq!(check.states_after(2).await, "missing finished running missing");
        run(5, "protected", "push", "completed", Some("success"));
        assert_eq!(check.states_after(2).await, "missing finished finished missing");
    }
}

#[tokio::test]
async fn the_alert_about_a_merge_from_the_queue_names_the_setting_that_ends_it() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Github, &receiver, json!({ "send": "never" })).await;
    let test = &site.test;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let merge_built_commit = async |id: i64, branch: &str, event: &str| {
        let sha = site.mock.commit(APP, "main");
        let run = json!({
            "id": id, "name": "CI", "workflow_id": 1, "check_suite_id": id, "event": event,
            "head_sha": sha, "head_branch": branch, "status": "completed", "conclusion": "success",
        });
        set_run(&site, run);
        deliver(&site).await;
    };
    let command = "surehook endpoint set ci --expect-build-per commit";

    // The setting does not excuse an ordinary fast-forward.
    merge_built_commit(1, "topic", "push").await;
    assert_eq!(check.states_after(2).await, "missing");
    let alert = assert_reported(test, "build_missing").await.to_string();
    assert!(!alert.contains(command), "{alert}");

    merge_built_commit(2, "gh-readonly-queue/main/pr-1", "merge_group").await;
    assert_eq!(check.states_after(2).await, "missing missing");
    let alert = assert_reported(test, "build_missing").await.to_string();
    assert!(alert.contains(command), "{alert}");

    endpoints::update(&test.app, "ci", request(json!({ "expect_build_per": "commit" }))).await.unwrap();
    assert_eq!(check.states_after(0).await, "finished finished");
    assert_cleared(test, "build_missing").await;
}

#[tokio::test]
async fn a_pipeline_says_what_started_it_and_whether_it_was_skipped() {
    let receiver = Receiver::accepting().await;
    let options = json!({ "send": "never", "expect_result_within_s": 3600 });
    let (site, _) = prepare(Dialect::Gitlab, &receiver, options).await;
    let test = &site.test;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let mut commits = Vec::new();
    for (id, (source, status, has_job)) in (1000..).zip([
        ("schedule", "success", true),
        ("push", "skipped", false),
        ("push", "failed", false),
        ("push", "manual", true),
        ("push", "manual", false),
        ("external", "running", true),
    ]) {
        let branch = format!("topic-{id}");
        let sha = push(&site, &branch).await;
        set_run(&site, json!({ "id": id, "sha": sha, "ref": branch, "source": source, "status": status }));
        if has_job {
            site.mock.add_status_with(APP, &sha, "job", "success", json!({ "ref": branch, "pipeline_id": id }));
        }
        commits.push(sha);
    }
    assert_eq!(check.states_after(2).await, "missing dismissed missing finished dismissed finished");
    assert_status(test, &commits[1], NotSent, "no build; the change asks to skip CI").await;
    assert_status(test, &commits[2], Failure, "ci missing").await;
    assert_status(test, &commits[3], Success, "ci passed").await;
}
