//! The conditions that idle tasks and health checks wait for become true when their feature is used.

use serde_json::json;
use surehook_app::deliveries::sql::statistics::roll_up;
use surehook_runtime::Statement;
use surehook_runtime::postgres::conditions::evaluate;
use surehook_store::conditions::{
    HAS_BUILD_DEADLINES, HAS_FORGES, HAS_IMPORTS, HAS_JOBS, HAS_MISSING_BUILDS, HAS_REMOTES, HAS_STOPPED_WORKFLOWS,
    NEEDS_STATISTICS,
};
use surehook_test_app::{ForgeSite, TestApp};
use surehook_testkit::forge::Dialect;
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually};

/// Repeats an evaluation that has timed out.
async fn is_met(test: &TestApp, condition: &Statement) -> bool {
    let conditions = [condition.clone()];
    let mut session = test.database.session().await.unwrap();
    eventually(DEADLINE, async || evaluate(&mut session, &conditions).await.ok()).await[0]
}

#[tokio::test]
async fn each_feature_meets_its_condition() {
    let site = ForgeSite::new(TestApp::new().await, Dialect::Github).await;
    let test = &site.test;
    let receiver = Receiver::accepting().await;
    test.create_repository("app").await;
    test.add_endpoint("plain", &receiver.url("/"), json!({ "repository": "app" })).await;
    let all = [
        &HAS_BUILD_DEADLINES,
        &HAS_JOBS,
        &HAS_FORGES,
        &HAS_IMPORTS,
        &HAS_MISSING_BUILDS,
        &HAS_REMOTES,
        &HAS_STOPPED_WORKFLOWS,
    ];
    for condition in all {
        assert!(!is_met(test, condition).await, "{condition:?}");
    }

    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "app", "expect_status": "ci" })).await;
    site.create("acme/app", &[]);
    site.connect_without_fetching(json!({})).await;
    test.execute(
        "INSERT INTO outbox_jobs (kind, state, endpoint_id, since, until, rate, items_total, ended_at)
         SELECT 'backfill', 'failed', endpoint_id, now(), now(), 1, 5, now() FROM endpoints;
         INSERT INTO watches (watch_id, storage_id, path, exclude, all_refs, created_at)
         SELECT gen_random_uuid(), storage_id, '/srv/git', '{}', false, now() FROM storages;
         INSERT INTO alerts (kind, subject, details) VALUES ('build_missing', 'ci', ''), ('workflow_stopped', 'ci', '')",
    )
    .await;
    for condition in all {
        assert!(is_met(test, condition).await, "{condition:?}");
    }
}

#[tokio::test]
async fn statistics_are_needed_in_each_minute_and_for_a_backlog() {
    let test = TestApp::new().await;
    assert!(is_met(&test, &NEEDS_STATISTICS).await);
    // A new minute can begin between the two.
    eventually(DEADLINE, async || {
        roll_up(&test.database).await.unwrap();
        (!is_met(&test, &NEEDS_STATISTICS).await).then_some(())
    })
    .await;
    test.execute("UPDATE outbox_statistics_progress SET counted_until = now() - interval '1 minute'").await;
    assert!(is_met(&test, &NEEDS_STATISTICS).await);

    let receiver = Receiver::accepting().await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "*" })).await;
    test.execute(
        "UPDATE outbox_statistics_progress SET counted_until = now() + interval '1 hour';
         SELECT outbox_enqueue('Happened', 'a', '{}')",
    )
    .await;
    assert!(is_met(&test, &NEEDS_STATISTICS).await);
}

#[tokio::test]
async fn a_check_resolves_its_alerts_after_its_feature_is_gone() {
    let test = TestApp::new().await;
    test.execute(
        "INSERT INTO alerts (kind, subject, details, source)
         VALUES ('forge_unreachable', 'acme', '', 'forges'), ('polls_overdue', 'remotes', '', 'remotes')",
    )
    .await;
    test.check_health().await;
    let open = "SELECT count(*) FROM alerts WHERE source IN ('forges', 'remotes') AND resolved_at IS NULL";
    assert_eq!(test.count(open).await, 0);
}
