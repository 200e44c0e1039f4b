//! The default deadline for a build's result, at new and at stored endpoints.

use serde_json::{Value, json};
use surehook_app::{endpoints, manifest};
use surehook_store::COMPONENTS;
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::receiver::Receiver;

use super::deadlines::deliver_commit;
use super::statuses::StatusClient;
use crate::browser::Browser;
use crate::problems::observed_app;

const URL: &str = "http://127.0.0.1:9/";

/// The stored deadline of an endpoint in seconds, or 0 if it has none.
async fn deadline_s(test: &TestApp, name: &str) -> i64 {
    test.count(&format!("SELECT coalesce(expect_result_within_s, 0)::bigint FROM endpoints WHERE name = '{name}'"))
        .await
}

/// Applies a manifest with these further keys for the endpoint `ci`, and returns its changes.
async fn apply(test: &TestApp, keys: &str) -> Result<Value, String> {
    let text = format!("[endpoints.ci]\nrepositories = ['*']\nsend = 'never'\nexpect_status = 'ci/*'\n{keys}");
    let applied = Box::pin(manifest::apply(&test.app, request(json!({ "manifest": text })))).await;
    applied.map(|applied| view(applied.changes)).map_err(|error| error.to_string())
}

async fn upgrade(test: &TestApp) {
    let mut all = COMPONENTS.iter().flat_map(|(_, migrations)| *migrations);
    test.execute(all.find(|migration| migration.name == "m0217_result_deadlines").unwrap().sql).await;
}

#[tokio::test]
async fn a_hung_build_becomes_missing_unless_the_deadline_is_removed() {
    for (mut options, expected) in [(json!({}), "missing"), (json!({ "expect_result_within_s": 0 }), "running")] {
        let receiver = Receiver::accepting().await;
        let test = observed_app().await;
        let _worker = test.start_worker();
        let mut check = test.start_deadline_check().await;
        options["repository"] = "*".into();
        options["expect_status"] = "ci/*".into();
        test.add_endpoint("ci", &receiver.url("/"), options).await;
        test.create_repository("app").await;
        let sha = deliver_commit(&test, &test.checkout("app").await, "main", "1").await;
        let ci = StatusClient::new(&test, json!({ "status": ["*"] })).await;
        assert_eq!(ci.report("app", &sha, "pending", "ci/test").await, 201);
        assert_eq!(check.states_after(0).await, "running");
        assert_eq!(check.states_after(2).await, expected);
    }
}

#[tokio::test]
async fn changes_keep_a_chosen_deadline_and_never_let_the_default_precede_the_first_one() {
    let test = observed_app().await;
    test.add_endpoint("ci", URL, json!({ "repository": "*" })).await;
    for (change, expected_s) in [
        (json!({ "expect_status": "*" }), 3600),
        (json!({ "expect_within_s": 7200 }), 10_800),
        (json!({ "expect_within_s": 600 }), 3600),
        (json!({ "expect_result_within_s": 0 }), 0),
        (json!({ "expect_status": "ci/*", "expect_within_s": 60 }), 0),
        (json!({ "expect_result_within_s": 900 }), 900),
        (json!({ "expect_within_s": 120 }), 900),
        (json!({ "expect_status": "none" }), 0),
        (json!({ "expect_status": "*" }), 3600),
    ] {
        endpoints::update(&test.app, "ci", request(change.clone())).await.unwrap();
        assert_eq!(deadline_s(&test, "ci").await, expected_s, "{change}");
    }
}

#[tokio::test]
async fn a_manifest_has_the_default_unless_it_names_a_deadline_or_zero() {
    let test = observed_app().await;
    let none = "expect_result_within_s = 0";
    for (keys, expected_s) in [("", 3600), (none, 0), ("expect_within_s = 7200", 10_800), ("", 3600)] {
        apply(&test, keys).await.unwrap();
        assert_eq!(deadline_s(&test, "ci").await, expected_s, "{keys}");
        assert_eq!(apply(&test, keys).await.unwrap(), json!([]), "{keys}");
        let exported = manifest::export(&test.app).await.unwrap().manifest;
        assert_eq!(exported.contains("expect_result_within_s"), keys == none, "{exported}");
    }
}

#[tokio::test]
async fn in_the_dashboard_zero_removes_the_deadline_and_an_empty_field_restores_it() {
    let test = observed_app().await;
    test.add_endpoint("ci", URL, json!({ "repository": "*", "expect_status": "*" })).await;
    let browser = Browser::sign_in(&test).await;
    for (shown, entered, expected_s) in [("3600", "0", 0), ("0", "", 3600)] {
        let page = browser.page("/-/endpoints/ci/edit").await;
        assert!(page.contains(&format!("expect_result_within_s={shown}&")), "{page}");
        let csrf = page.split("name=\"csrf\" value=\"").nth(1).unwrap().split('"').next().unwrap();
        let original = format!("expect_status%3D*%26expect_result_within_s%3D{shown}");
        let form = format!("csrf={csrf}&original={original}&expect_status=*&expect_result_within_s={entered}");
        browser.submit("/-/endpoints/ci/edit", &form).await;
        assert_eq!(deadline_s(&test, "ci").await, expected_s);
    }
}

#[tokio::test]
async fn an_upgrade_allows_for_long_builds_and_pages_only_for_new_ones_that_hang() {
    let receiver = Receiver::accepting().await;
    let test = observed_app().await;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    for (name, repository) in [("ci", "slow"), ("quick", "app")] {
        test.create_repository(repository).await;
        let options = json!({ "repository": repository, "expect_status": "ci/*", "expect_result_within_s": 0 });
        test.add_endpoint(name, &receiver.url("/"), options).await;
    }
    let ci = StatusClient::new(&test, json!({ "status": ["*"] })).await;
    let (slow, app) = (test.checkout("slow").await, test.checkout("app").await);
    let start_build = async |repository, checkout, branch| {
        let sha = deliver_commit(&test, checkout, branch, &format!("{repository} {branch}")).await;
        assert_eq!(ci.report(repository, &sha, "pending", "ci/test").await, 201);
        sha
    };
    start_build("app", &app, "old").await;
    let rerun = start_build("app", &app, "rerun").await;
    let short = start_build("app", &app, "short").await;
    assert_eq!(ci.report("app", &short, "success", "ci/test").await, 201);
    assert_eq!(check.states_after(0).await, "running running finished");
    check.states_after(48).await;
    let long = start_build("slow", &slow, "main").await;
    start_build("app", &app, "recent").await;
    check.states_after(0).await;
    assert_eq!(check.states_after(3).await, "running running finished running running");
    // Only the start of the short build was moved back.
    test.execute("UPDATE expected_builds SET progressed_at = counted_from WHERE state = 'finished'").await;
    assert_eq!(ci.report("app", &rerun, "success", "ci/test").await, 201);
    assert_eq!(ci.report("slow", &long, "success", "ci/test").await, 201);
    assert_eq!(check.states_after(0).await, "running finished finished finished running");

    upgrade(&test).await;
    // Twice a little over three hours, in whole hours. The build that was run again after two days does not count.
    assert_eq!([deadline_s(&test, "ci").await, deadline_s(&test, "quick").await], [7 * 3600, 3600]);
    assert_eq!(check.states_after(0).await, "dismissed finished finished finished running");
    assert!(apply(&test, "").await.unwrap_err().contains("To keep it, add expect_result_within_s = 25200"));

    start_build("slow", &slow, "next").await;
    check.states_after(0).await;
    assert_eq!(check.states_after(4).await, "dismissed finished finished finished missing running");
}
