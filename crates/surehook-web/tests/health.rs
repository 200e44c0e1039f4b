//! The health of endpoints and repositories, as lists and pages show it, from a fault to its repair.

use serde_json::json;
use surehook_app::alerts::overview;
use surehook_app::health::summary;
use surehook_app::repositories::{self, RepositoryQuery};
use surehook_app::{PageRequest, builds, endpoints};
use surehook_test_app::{ForgeSite, TestApp, request};
use surehook_testkit::forge::Dialect;
use surehook_testkit::git::Checkout;
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::{DEADLINE, eventually};

use crate::browser::Browser;
use crate::support::test_app;

/// The health of the endpoint `ci`, which must be the only one, and then that of each repository.
async fn healths(test: &TestApp) -> Vec<String> {
    let listed = endpoints::list_matching(&test.app, Default::default()).await.unwrap();
    let mut all = Vec::from_iter(listed.iter().map(|endpoint| summary(endpoint.health, &endpoint.problems)));
    let page = repositories::list(&test.app, RepositoryQuery::default(), PageRequest::first(10)).await.unwrap();
    all.extend(page.items.iter().map(|repository| summary(repository.health.unwrap(), &repository.problems)));
    all
}

async fn wait_for(test: &TestApp, expected: &[&str]) {
    eventually(DEADLINE, async || (healths(test).await == expected).then_some(())).await;
}

/// Checks that each of these pages has a badge with this tone and word.
async fn assert_badges(test: &TestApp, paths: &[&str], tone: &str, word: &str) {
    let browser = Browser::sign_in(test).await;
    for path in paths {
        let page = browser.page(&format!("/-/{path}")).await;
        assert!(page.contains(&format!("<span class=\"badge {tone}\">{word}</span>")), "{path}: {page}");
    }
}

async fn push(test: &TestApp, work: &Checkout<'_>, branch: &str) {
    work.commit("file", branch).await;
    test.push(work, &format!("HEAD:refs/heads/{branch}")).await;
}

const PAGES: &[&str] =
    &["", "endpoints", "endpoints/ci", "repositories", "repositories/app", "search?q=ci", "search?q=ap"];

#[tokio::test]
async fn missing_builds_degrade_the_endpoint_and_their_repository_until_they_are_dismissed() {
    let test = test_app().await;
    let receiver = Receiver::accepting().await;
    let _worker = test.start_worker();
    for name in ["app", "other"] {
        test.create_repository(name).await;
    }
    let options = json!({ "repository": "*", "expect_status": "ci", "expect_within_s": 3600 });
    test.add_endpoint("ci", &receiver.url("/"), options).await;
    assert_eq!(healths(&test).await, ["new", "new", "new"]);
    let mut deadlines = test.start_deadline_check().await;
    push(&test, &test.checkout("app").await, "main").await;
    assert_eq!(deadlines.states_after(0).await, "expected");
    wait_for(&test, &["healthy", "healthy", "new"]).await;

    assert_eq!(deadlines.states_after(2).await, "missing");
    let missing = ["degraded (build missing)", "degraded (build missing)", "new"];
    assert_eq!(healths(&test).await, missing);
    test.check_health().await;
    assert_eq!(healths(&test).await, missing);
    assert!(overview::show(&test.app).await.unwrap().endpoints[0].needs_attention);
    assert_badges(&test, PAGES, "bad", "Degraded").await;

    // The alert is still open.
    builds::dismiss(&test.app, request(json!({ "endpoint": "ci" }))).await.unwrap();
    assert_eq!(healths(&test).await, ["healthy", "healthy", "new"]);
    assert_badges(&test, PAGES, "good", "Healthy").await;
}

#[tokio::test]
async fn a_repository_fails_with_its_webhooks_and_recovers_with_them() {
    let test = test_app().await;
    let receiver = Receiver::start(|_| MockResponse::status(400)).await;
    let _worker = test.start_worker();
    for name in ["app", "other"] {
        test.create_repository(name).await;
    }
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "*", "max_attempts": 1 })).await;
    let work = test.checkout("app").await;
    push(&test, &work, "one").await;
    wait_for(&test, &["failing (dead letters)", "failing (dead letters)", "new"]).await;
    assert_badges(&test, PAGES, "bad", "Failing").await;
    assert_badges(&test, &["pushes", "events"], "bad", "Undelivered").await;
    assert_badges(&test, &["deliveries?status=failed"], "bad", "Dead letter").await;

    receiver.respond_to_all(MockResponse::status(200));
    push(&test, &work, "two").await;
    wait_for(&test, &["degraded (dead letters)", "degraded (dead letters)", "new"]).await;
    test.replay_many(json!({ "filter": { "endpoint": "ci" } })).await;
    wait_for(&test, &["healthy", "healthy", "new"]).await;

    receiver.respond_to_all(MockResponse::with_header(503, "retry-after", "600"));
    push(&test, &work, "three").await;
    wait_for(&test, &["failing", "failing", "new"]).await;
    endpoints::remove(&test.app, "ci").await.unwrap();
    wait_for(&test, &["healthy", "new"]).await;
}

#[tokio::test]
async fn a_repository_recovers_with_its_unordered_endpoint() {
    let test = test_app().await;
    let receiver = Receiver::start(|_| MockResponse::status(400)).await;
    let _worker = test.start_worker();
    test.create_repository("app").await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "*", "max_attempts": 1, "ordered": false }))
        .await;
    let work = test.checkout("app").await;
    push(&test, &work, "one").await;
    wait_for(&test, &["failing (dead letters)", "failing (dead letters)"]).await;

    receiver.respond_to_all(MockResponse::status(200));
    push(&test, &work, "two").await;
    wait_for(&test, &["degraded (dead letters)", "degraded (dead letters)"]).await;
}

#[tokio::test]
async fn an_open_alert_affects_its_subject_and_the_repositories_that_depend_on_it() {
    let test = test_app().await;
    test.create_repository("app").await;
    test.add_endpoint("ci", "http://127.0.0.1:1/", json!({ "repository": "*" })).await;
    for (kind, subject, expected) in [
        ("circuit_open", "endpoint_id::text", ["failing (circuit open)", "new"]),
        ("endpoint_unmatched", "endpoint_id || ':(renamed)'", ["degraded (matches nothing)", "new"]),
        ("repository_held", "repository_id::text", ["new", "blocked (repository held)"]),
        ("refs_set_aside", "repository_id || ':remote'", ["new", "degraded (refs set aside)"]),
        ("storage_unavailable", "storage_id::text", ["new", "failing (storage unavailable)"]),
        ("storage_unavailable", "gen_random_uuid()::text", ["new", "new"]),
        ("disk_low", "storage_id::text", ["new", "new"]),
        ("polls_overdue", "'remotes'", ["new", "new"]),
    ] {
        let open = "INSERT INTO alerts (kind, subject, details)";
        test.execute(&format!("{open} SELECT '{kind}', {subject}, 'text' FROM endpoints, repositories")).await;
        assert_eq!(healths(&test).await, expected, "{kind} of {subject}");
        test.execute("UPDATE alerts SET resolved_at = greatest(now(), opened_at) WHERE resolved_at IS NULL").await;
        assert_eq!(healths(&test).await, ["new", "new"], "{kind} of {subject}");
    }
}

#[tokio::test]
async fn a_failed_poll_is_a_warning_until_the_next_one_succeeds() {
    let site = ForgeSite::new(test_app().await, Dialect::Gitea).await;
    site.create("acme/app", &[]);
    site.connect(json!({})).await;
    site.push("acme/app").await;
    assert_eq!(healths(&site.test).await, ["healthy"]);
    let failed = "failures = 1, failing_since = now(), problem = 'unreachable', last_error = 'timed out'";
    site.test.execute(&format!("UPDATE remotes SET {failed}")).await;
    assert_eq!(healths(&site.test).await, ["failing (remote unreachable)"]);
    assert_badges(&site.test, &["repositories", "repositories/acme/app"], "warning", "Failing").await;
    site.fetch("acme/app").await;
    assert_eq!(healths(&site.test).await, ["healthy"]);
    site.update(json!({ "paused": true })).await;
    assert_eq!(healths(&site.test).await, ["paused"]);
}
