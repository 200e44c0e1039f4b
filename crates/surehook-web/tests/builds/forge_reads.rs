//! Build deadlines of a forge connection's repositories, whose CI servers report to the forge.

use std::time::Duration;

use jiff::SignedDuration;
use serde_json::json;
use surehook_app::builds::sql::forge_statuses;
use surehook_app::endpoints;
use surehook_app::pushes::progress::ProgressResult::Success;
use surehook_store::endpoints::build_policies;
use surehook_test_app::{TestApp, request};
use surehook_testkit::forge::{Dialect, Fault, MockForge};
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::deadlines::assert_status;
use crate::problems::{assert_cleared, assert_reported, observed_app};

/// Adds the endpoint `ci`, which expects `ci/*` within an hour.
async fn add_endpoint(test: &TestApp, receiver: &Receiver) {
    let options = json!({ "repository": "*", "expect_status": "ci/*", "expect_within_s": 3600 });
    test.add_endpoint("ci", &receiver.url("/"), options).await;
}

/// Follows a new forge whose organization is named after its dialect, and has the repository `app`.
async fn follow(test: &TestApp, dialect: Dialect) -> (MockForge, String) {
    let forge = MockForge::start(dialect).await;
    let kind = dialect.name();
    let app = format!("{kind}/app");
    forge.create(&app);
    forge.commit(&app, "main");
    test.add_forge(&forge, json!({ "name": kind, "kind": kind, "org": kind })).await.unwrap();
    (forge, app)
}

async fn push(test: &TestApp, forge: &MockForge, app: &str, branch: &str) -> String {
    let sha = forge.commit(app, branch);
    test.fetch_remote(app).await.unwrap();
    sha
}

#[tokio::test]
async fn statuses_cover_pushes_by_the_usual_rules_whatever_the_forges_clock() {
    let receiver = Receiver::accepting().await;
    let test = observed_app().await;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    add_endpoint(&test, &receiver).await;
    let mut forges = Vec::new();
    for (dialect, hours) in [(Dialect::Github, -5), (Dialect::Gitlab, 5)] {
        let (forge, app) = follow(&test, dialect).await;
        // A status from an hour before the tag, by a clock that is wrong as well.
        let stale = forge.git(&app, ["rev-parse", "main"]);
        forge.git(&app, ["tag", "v1", "main"]);
        test.fetch_remote(&app).await.unwrap();
        forge.set_clock_offset(SignedDuration::from_hours(hours - 1));
        forge.add_status(&app, &stale, "ci/test", "success");
        forge.set_clock_offset(SignedDuration::from_hours(hours));
        let overtaken = push(&test, &forge, &app, "main").await;
        forge.add_status(&app, &overtaken, "ci/test", "pending");
        let combined = push(&test, &forge, &app, "main").await;
        forge.add_status(&app, &combined, "ci/test", "pending");
        forge.add_status(&app, &combined, "ci/test", "failure");
        forge.add_status(&app, &stale, "lint", "success");
        forges.push((forge, app, stale, overtaken));
    }
    assert_eq!(check.states_after(2).await, ["missing finished finished"; 2].join(" "));
    assert_reported(&test, "build_missing").await;

    let stored = test.count("SELECT count(*) FROM commit_statuses").await;
    for (index, (forge, app, stale, overtaken)) in forges.iter().enumerate() {
        forge.add_status(app, overtaken, "ci/test", "success");
        match index {
            0 => forge.set_check_run(app, stale, "ci/late", Some("success")),
            _ => forge.add_status(app, stale, "ci/late", "success"),
        }
    }
    assert_eq!(check.states_after(2).await, ["finished"; 6].join(" "));
    assert_cleared(&test, "build_missing").await;
    assert_eq!(test.count("SELECT count(*) FROM commit_statuses").await, stored + 4, "each status is stored once");
    let (github, _, stale, overtaken) = &forges[0];
    assert_status(&test, stale, Success, "ci passed ci/late").await;
    assert_status(&test, overtaken, Success, "ci passed ci/test").await;
    let reads = || github.requests().iter().filter(|request| request.path.contains("/commits/")).count();
    // The build that started late still has its one read at the deadline for the result.
    check.states_after(2).await;
    let before = reads();
    check.states_after(2).await;
    assert_eq!(reads(), before, "a finished build is not read again");
}

#[tokio::test]
async fn one_read_at_the_result_deadline_finds_a_stage_that_hangs() {
    let receiver = Receiver::accepting().await;
    let test = observed_app().await;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    add_endpoint(&test, &receiver).await;
    endpoints::update(&test.app, "ci", request(json!({ "expect_result_within_s": 5 * 3600 }))).await.unwrap();
    let (forge, app) = follow(&test, Dialect::Github).await;
    let done = push(&test, &forge, &app, "done").await;
    let staged = push(&test, &forge, &app, "staged").await;
    for sha in [&done, &staged] {
        forge.add_status(&app, sha, "ci/lint", "success");
    }
    assert_eq!(check.states_after(2).await, "finished finished");
    let reads = || forge.requests().iter().filter(|request| request.path.contains(&format!("/commits/{done}"))).count();
    let first_read = reads();
    forge.add_status(&app, &staged, "ci/test", "pending");
    assert_eq!(check.states_after(4).await, "finished running");
    assert_eq!(check.states_after(6).await, "finished missing");
    assert_eq!(reads(), 2 * first_read);
}

#[tokio::test]
async fn an_unreadable_forge_opens_its_own_alert_and_makes_no_build_missing() {
    let receiver = Receiver::accepting().await;
    let test = observed_app().await;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    add_endpoint(&test, &receiver).await;
    test.execute("UPDATE endpoints SET updated_at = updated_at - interval '1 hour'").await;
    let (forge, app) = follow(&test, Dialect::Github).await;
    let built = push(&test, &forge, &app, "built").await;
    forge.add_status(&app, &built, "ci/test", "success");
    push(&test, &forge, &app, "ignored").await;

    for (code, kind) in [(403, "forge_rejected"), (502, "forge_unreachable")] {
        forge.fail(Fault::Route("/commits/", MockResponse::status(code)));
        assert_eq!(check.states_after(2).await, "expected expected");
        let details = assert_reported(&test, kind).await["details"].to_string();
        assert!(details.contains("2 overdue builds") && details.contains(&format!("HTTP {code}")), "{details}");
    }
    // The CI server could not report during the outage either, so the deadline starts again.
    forge.fail(Fault::Route("/check-runs", MockResponse::status(403)));
    assert_eq!(check.states_after(2).await, "finished expected");
    assert_cleared(&test, "forge_unreachable").await;
    assert_eq!(test.count("SELECT count(*) FROM alerts WHERE kind = 'build_missing'").await, 0);
    assert_eq!(check.states_after(2).await, "finished missing");
    let details = assert_reported(&test, "build_missing").await["details"].to_string();
    assert!(details.contains("check-runs: HTTP 403"), "{details}");

    push(&test, &forge, &app, "limited").await;
    forge.throttle(Duration::from_secs(3000));
    assert_eq!(check.states_after(2).await, "finished missing expected");
}

#[tokio::test]
async fn an_unreadable_repository_leaves_only_its_own_builds_undecided() {
    let receiver = Receiver::accepting().await;
    let test = observed_app().await;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let (forge, app) = follow(&test, Dialect::Gitea).await;
    forge.create("gitea/broken");
    test.sync_forge("gitea", json!({})).await.unwrap();
    add_endpoint(&test, &receiver).await;
    test.execute("UPDATE endpoints SET updated_at = updated_at - interval '1 hour'").await;
    for (name, branch) in [("gitea/broken", "main"), (app.as_str(), "built"), (app.as_str(), "ignored")] {
        let sha = push(&test, &forge, name, branch).await;
        test.drained().await;
        if branch == "built" {
            forge.add_status(name, &sha, "ci/test", "success");
        }
    }
    forge.fail(Fault::Route("/broken/", MockResponse::status(401)));
    assert_eq!(check.states_after(2).await, "expected finished missing");
    let details = assert_reported(&test, "forge_rejected").await["details"].to_string();
    assert!(details.contains("1 overdue build") && details.contains("gitea/broken"), "{details}");
    assert_eq!(test.count("SELECT count(*) FROM forge_budgets WHERE is_token_rejected").await, 0);
}

#[tokio::test]
async fn the_read_that_is_closest_to_an_alert_comes_first() {
    let receiver = Receiver::accepting().await;
    let test = observed_app().await;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let (forge, app) = follow(&test, Dialect::Gitea).await;
    add_endpoint(&test, &receiver).await;
    push(&test, &forge, &app, "just-due").await;
    let waiting = push(&test, &forge, &app, "waiting").await;
    assert_eq!(check.states_after(0).await, "expected expected");

    let policies = build_policies::in_force(&test.database).await.unwrap();
    let set_deadlines = format!(
        "UPDATE expected_builds SET forge_read_at = NULL, counted_from = now() - interval '1 hour'
                - CASE commit_sha WHEN '{waiting}' THEN interval '40 seconds' ELSE interval '1 second' END"
    );
    // A random order would pass once in a million runs.
    for _ in 0..20 {
        test.execute(&set_deadlines).await;
        let due = forge_statuses::due(&test.database, test.storage.storage_id, &policies).await.unwrap();
        assert!(due.len() == 2 && due.iter().all(|read| read.is_deciding));
        assert_eq!(due[0].build.push.commit_sha, waiting);
    }
}
