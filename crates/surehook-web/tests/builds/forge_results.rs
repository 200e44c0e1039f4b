//! Which build a forge's result belongs to, when it is read, and what happens if it cannot be read.

use std::time::Duration;

use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_app::builds::read_forges;
use surehook_app::pushes::progress::ProgressResult::{Failure, Pending, Success};
use surehook_app::pushes::progress::{self, CommitQuery};
use surehook_test_app::ForgeSite;
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::receiver::Receiver;

use super::deadlines::assert_status;
use crate::forges::new_site;
use crate::problems::{assert_cleared, assert_reported};

pub(crate) const APP: &str = "acme/app";

/// Follows `acme/app`, whose endpoint `ci` expects any status within an hour. Also returns the new connection.
pub(crate) async fn prepare(dialect: Dialect, receiver: &Receiver, mut options: Value) -> (ForgeSite, Value) {
    let site = new_site(dialect).await;
    site.create(APP, &[]);
    let added = site.connect(json!({})).await;
    options["repository"] = "*".into();
    options["expect_status"] = "*".into();
    options["expect_within_s"] = 3600.into();
    site.test.add_endpoint("ci", &receiver.url("/"), options).await;
    site.test.execute("UPDATE endpoints SET updated_at = updated_at - interval '1 hour'").await;
    (site, added)
}

pub(crate) async fn push(site: &ForgeSite, branch: &str) -> String {
    let sha = site.mock.commit(APP, branch);
    deliver(site).await;
    sha
}

pub(crate) async fn deliver(site: &ForgeSite) {
    site.fetch(APP).await;
    site.test.drained().await;
}

/// Dates the reports that `report` makes.
pub(crate) fn seconds_ago(site: &ForgeSite, seconds: i64, report: impl FnOnce()) {
    site.mock.set_clock_offset(SignedDuration::from_secs(-seconds));
    report();
    site.mock.set_clock_offset(SignedDuration::ZERO);
}

/// Reports an earlier build of the existing `main`. A survey ignores a status from the same second as the last poll,
/// because that status may belong to a push that the poll has missed.
pub(crate) fn add_earlier_build(site: &ForgeSite, context: &str) {
    let head = site.mock.git(APP, ["rev-parse", "main"]);
    seconds_ago(site, 60, || site.mock.add_status(APP, &head, context, "success"));
}

fn status_reads(site: &ForgeSite) -> usize {
    site.mock.requests().iter().filter(|request| request.path.contains("/statuses")).count()
}

#[tokio::test]
async fn a_build_counts_from_the_last_poll_and_ends_with_its_repository() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Gitea, &receiver, json!({})).await;
    let ForgeSite { test, mock, .. } = &site;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let passed = |sha: &str, seconds| seconds_ago(&site, seconds, || mock.add_status(APP, sha, "ci", "success"));

    // A branch at a commit that was built before surehook followed the repository.
    passed(&mock.git(APP, ["rev-parse", "main"]), 86_400);
    mock.git(APP, ["branch", "release", "main"]);
    deliver(&site).await;
    // A new commit that passes before the poll, and a fast-forward to it.
    let feature = mock.git(APP, ["commit-tree", "main^{tree}", "-p", "main", "-m", "Feature"]);
    mock.git(APP, ["branch", "feature", &feature]);
    passed(&feature, 600);
    deliver(&site).await;
    mock.git(APP, ["update-ref", "refs/heads/main", &feature]);
    deliver(&site).await;
    assert_eq!(check.states_after(2).await, "finished finished missing");

    // The tag is pushed and built during an outage of five minutes.
    test.execute("UPDATE remotes SET last_success_at = now() - interval '5 minutes'").await;
    mock.git(APP, ["tag", "v1", "main"]);
    passed(&feature, 120);
    deliver(&site).await;
    assert_eq!(check.states_after(2).await, "finished finished missing finished");

    site.update(json!({ "excludes": ["app"] })).await;
    assert_eq!(check.states_after(0).await, "finished finished dismissed finished");
    assert_eq!(test.builds(json!({})).await[1]["reason"], "the repository is no longer followed");
}

#[tokio::test]
async fn githubs_checks_are_told_apart_by_app_workflow_and_branch() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Github, &receiver, json!({})).await;
    let ForgeSite { test, mock, .. } = &site;
    let _worker = test.start_worker();
    let sha = push(&site, "main").await;
    let run = |conclusion, suite: i64, workflow: i64, branch: &str| {
        let workflow =
            json!({ "check_suite_id": suite, "workflow_id": workflow, "event": "push", "head_branch": branch });
        let fields =
            json!({ "app": { "slug": "github-actions" }, "check_suite": { "id": suite }, "workflow_run": workflow });
        mock.set_check_run_with(APP, &sha, "Build", Some(conclusion), fields);
    };
    seconds_ago(&site, 600, || run("failure", 1, 10, "main"));
    run("success", 2, 20, "main");
    run("success", 3, 10, "topic");
    mock.set_check_run_with(APP, &sha, "Build", Some("skipped"), json!({ "app": { "slug": "other" } }));
    mock.add_status(APP, &sha, "Build", "success");
    assert_status(test, &sha, Failure, "ci failed Build").await;

    run("success", 4, 10, "main");
    run("cancelled", 5, 10, "topic");
    assert_status(test, &sha, Success, "ci passed Build").await;
}

#[tokio::test]
async fn a_skipped_job_does_not_replace_a_failed_one() {
    for dialect in [Dialect::Github, Dialect::Gitea] {
        let receiver = Receiver::accepting().await;
        let (site, _) = prepare(dialect, &receiver, json!({})).await;
        let ForgeSite { test, mock, .. } = &site;
        let _worker = test.start_worker();
        let sha = push(&site, "main").await;
        let report = |job: &str, state| match dialect {
            Dialect::Github => {
                let fields = json!({ "check_suite": { "id": 1 }, "external_id": job });
                mock.set_check_run_with(APP, &sha, "Build", Some(state), fields);
            }
            _ => mock.add_status(APP, &sha, "Build", state),
        };
        seconds_ago(&site, 600, || report("first", "failure"));
        report("second", "skipped");
        assert_status(test, &sha, Failure, "ci failed Build").await;
        report("first", "success");
        assert_status(test, &sha, Success, "ci passed Build").await;
    }
}

#[tokio::test]
async fn the_builds_ahead_are_read_before_a_build_becomes_missing() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Gitea, &receiver, json!({})).await;
    let ForgeSite { test, mock, .. } = &site;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let ahead = push(&site, "ahead").await;
    push(&site, "behind").await;
    seconds_ago(&site, 7200, || mock.add_status(APP, &ahead, "ci", "pending"));
    assert_status(test, &ahead, Pending, "ci running").await;
    assert_eq!(check.states_after(0).await, "running expected");

    // The deadline has just passed. No read of the running build is scheduled, and no webhook reports its result.
    mock.add_status(APP, &ahead, "ci", "success");
    test.execute(
        "DELETE FROM status_reads;
         UPDATE expected_builds SET delivered_at = delivered_at - interval '1 hour', counted_from = now() - interval '1 hour';
         UPDATE expected_builds SET forge_read_at = now() - interval '5 minutes', forge_tried_at = now() - interval '5 minutes'",
    )
    .await;
    assert_eq!(check.states_after(0).await, "running expected");
    assert_eq!(check.states_after(0).await, "finished expected");
    assert_eq!(check.states_after(4).await, "finished missing");
}

#[tokio::test]
async fn gitlabs_jobs_count_for_their_ref_and_may_be_allowed_to_fail() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Gitlab, &receiver, json!({})).await;
    let ForgeSite { test, mock, .. } = &site;
    let _worker = test.start_worker();
    let sha = push(&site, "main").await;
    mock.add_status_with(APP, &sha, "test", "success", json!({ "ref": "main", "pipeline_id": 1 }));
    mock.add_status_with(
        APP,
        &sha,
        "lint",
        "failure",
        json!({ "ref": "main", "pipeline_id": 1, "allow_failure": true }),
    );
    mock.add_status_with(APP, &sha, "test", "error", json!({ "ref": "topic", "pipeline_id": 2 }));
    assert_status(test, &sha, Success, "ci passed lint: failed, which is allowed").await;
}

#[tokio::test]
async fn a_hook_or_a_waiter_causes_a_read_within_the_budget() {
    let receiver = Receiver::accepting().await;
    let (site, added) = prepare(Dialect::Gitea, &receiver, json!({})).await;
    let ForgeSite { test, mock, .. } = &site;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let listener = test.listen().await;
    site.set_hook(&listener, &added);
    let sha = push(&site, "main").await;
    let hook = json!({ "sha": sha, "repository": mock.repository_json(APP) }).to_string();
    let set_last_read = async |offset: &str| {
        test.execute(&format!("UPDATE status_reads SET started_at = now() + interval '{offset}'")).await;
    };

    // The first hook arrives before the check has seen the delivery.
    for (state, expected) in [("failure", "finished"), ("pending", "running")] {
        set_last_read("-1 minute").await;
        mock.add_status(APP, &sha, "ci", state);
        mock.send_hook("status", hook.clone()).await;
        assert_eq!(check.states_after(0).await, expected);
    }

    mock.add_status(APP, &sha, "ci", "success");
    set_last_read("1 hour").await;
    let reads = status_reads(&site);
    assert_status(test, &sha, Pending, "ci running").await;
    set_last_read("-1 minute").await;
    test.execute("UPDATE status_read_budgets SET spent_until = now() + interval '1 hour'").await;
    assert_status(test, &sha, Pending, "ci running").await;
    assert_eq!(status_reads(&site), reads);
    test.execute("UPDATE status_read_budgets SET spent_until = now()").await;
    test.execute("UPDATE surehook_installation SET is_paused = true").await;
    assert_status(test, &sha, Pending, "ci running").await;
    assert_eq!(status_reads(&site), reads, "a paused copy does not contact the forge");
    test.execute("UPDATE surehook_installation SET is_paused = false").await;
    assert_status(test, &sha, Success, "ci passed").await;
    assert_eq!(check.states_after(0).await, "finished");
}

#[tokio::test]
async fn a_query_waits_for_a_slow_read_and_says_when_a_read_has_failed() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Gitea, &receiver, json!({})).await;
    let ForgeSite { test, mock, .. } = &site;
    let _worker = test.start_worker();
    let sha = push(&site, "main").await;
    let query = async || {
        let progress = Box::pin(progress::of_commit(&test.app, &sha, CommitQuery::default())).await.unwrap();
        (progress.result, progress.statuses_may_be_outdated)
    };

    mock.add_status(APP, &sha, "ci", "success");
    test.execute("BEGIN; LOCK TABLE commit_statuses IN SHARE MODE").await;
    let delay_the_read = async {
        test.until(
            "EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))",
        )
        .await;
        tokio::time::sleep(Duration::from_secs(6)).await;
        test.execute("ROLLBACK").await;
    };
    assert_eq!(tokio::join!(query(), delay_the_read).0, (Success, false));

    mock.add_status(APP, &sha, "ci", "failure");
    mock.fail(Fault::Unavailable);
    assert_eq!(query().await, (Success, true));
    mock.recover();
    test.execute("UPDATE status_read_budgets SET spent_until = now() + interval '1 hour'").await;
    assert_eq!(query().await, (Success, true));
    test.execute("UPDATE status_read_budgets SET spent_until = now()").await;
    assert_eq!(query().await, (Failure, false));
}

#[tokio::test]
async fn the_read_for_a_webhook_is_repeated_until_it_succeeds() {
    let receiver = Receiver::accepting().await;
    let (site, added) = prepare(Dialect::Gitea, &receiver, json!({})).await;
    let ForgeSite { test, mock, .. } = &site;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let listener = test.listen().await;
    site.set_hook(&listener, &added);
    let sha = push(&site, "main").await;
    mock.add_status(APP, &sha, "ci", "success");
    // No scheduled read follows a result, so only the webhook reveals the rerun.
    assert_eq!(check.states_after(2).await, "finished");
    mock.add_status(APP, &sha, "ci", "failure");
    mock.send_hook("status", json!({ "sha": sha, "repository": mock.repository_json(APP) }).to_string()).await;
    let requests_after = async |seconds: i32| {
        let earlier = ["requested_at", "started_at"].map(|time| format!("{time} = {time} - interval '{seconds} s'"));
        test.execute(&format!("UPDATE status_reads SET {}", earlier.join(", "))).await;
        let before = status_reads(&site);
        read_forges(&test.database, test.storage.storage_id).await.unwrap();
        status_reads(&site) - before
    };

    mock.fail(Fault::Unavailable);
    assert_eq!(requests_after(0).await, 1);
    mock.recover();
    assert_eq!(requests_after(5).await, 0, "a failure is not repeated at once");
    assert_eq!(requests_after(60).await, 1);
    assert_eq!(test.count("SELECT count(*) FROM commit_statuses WHERE state = 'failure'").await, 1);
    assert_eq!(requests_after(60).await, 0, "the request has been served");
}

#[tokio::test]
async fn a_build_that_cannot_be_decided_opens_one_alert_about_the_forge() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Github, &receiver, json!({})).await;
    let ForgeSite { test, mock, .. } = &site;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let sha = push(&site, "main").await;
    let alerts = async || test.count("SELECT count(*) FROM alerts").await;

    mock.update(APP, |repository| repository.is_hidden = true);
    assert_eq!(check.states_after(2).await, "expected");
    let details = assert_reported(test, "forge_rejected").await["details"].to_string();
    assert!(details.contains("the token cannot see acme/app"), "{details}");

    // The old error is forgotten with the old token.
    mock.update(APP, |repository| repository.is_hidden = false);
    mock.set_token("renewed");
    site.update(json!({ "token": "renewed" })).await;
    assert_cleared(test, "forge_rejected").await;
    assert_eq!(alerts().await, 1);
    mock.add_status(APP, &sha, "ci", "success");
    read_forges(&test.database, test.storage.storage_id).await.unwrap();
    assert_eq!(test.count("SELECT count(*) FROM commit_statuses").await, 1);

    // The listing has not failed for long enough to open an alert by itself.
    push(&site, "main").await;
    mock.fail(Fault::Unavailable);
    test.run_scheduled_polls().await;
    test.execute("UPDATE forges SET failure_persists = false").await;
    assert_eq!(check.states_after(2).await, "finished expected");
    let details = assert_reported(test, "forge_unreachable").await["details"].to_string();
    assert!(details.contains("1 overdue build") && details.contains(APP), "{details}");
    test.run_scheduled_polls().await;
    assert_reported(test, "forge_unreachable").await;
    assert_eq!(alerts().await, 2);
}

#[tokio::test]
async fn a_token_that_is_replaced_within_a_minute_opens_no_alert() {
    let site = new_site(Dialect::Gitea).await;
    site.connect(json!({})).await;
    site.mock.set_token("renewed");
    for _ in 0..2 {
        site.test.sync_forge("acme", json!({})).await.unwrap_err();
    }
    site.test.check_health().await;
    assert_eq!(site.test.count("SELECT count(*) FROM alerts").await, 0);
    site.test.execute("UPDATE forges SET failing_since = now() - interval '1 minute'").await;
    site.test.sync_forge("acme", json!({})).await.unwrap_err();
    assert_reported(&site.test, "forge_rejected").await;
}

#[tokio::test]
async fn a_rescue_waits_for_a_poll_that_could_find_a_newer_push() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Gitea, &receiver, json!({ "send": "if-missing" })).await;
    let test = &site.test;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    push(&site, "main").await;
    let unfetched = site.mock.commit(APP, "main");
    test.execute("UPDATE remotes SET last_success_at = now() - interval '2 hours', signals = 0").await;
    assert_eq!(check.states_after(2).await, "expected");
    assert_eq!(test.count("SELECT signals FROM remotes").await, 1);

    deliver(&site).await;
    assert_eq!(check.states_after(2).await, "expected expected");
    test.drained().await;
    let requests = receiver.requests();
    assert_eq!(requests.len(), 1);
    assert!(requests[0].text().contains(&unfetched));
}

#[tokio::test]
async fn a_tag_that_was_built_before_its_poll_is_not_rescued() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Gitlab, &receiver, json!({ "send": "if-missing" })).await;
    let test = &site.test;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let sha = push(&site, "main").await;
    site.mock.git(APP, ["tag", "v1", "main"]);
    deliver(&site).await;
    test.execute("UPDATE poll_periods SET unchanged_at = now() - interval '1 hour'").await;
    test.execute(&format!(
        "INSERT INTO commit_statuses (repository_id, sha, state, context, creator, created_at)
         SELECT repository_id, '{sha}', 'success', 'ci/tag', 'ci', now() - interval '10 minutes' FROM repositories"
    ))
    .await;
    // The build is only assumed to be the tag's, so the branch is not rescued either.
    assert_eq!(check.states_after(2).await, "missing finished");
    assert!(receiver.requests().is_empty());
}
