//! A GitHub App whose installation or webhook lacks what its connection needs.

use serde_json::{Value, json};
use surehook_app::alerts::doctor;
use surehook_app::forges;
use surehook_test_app::{request, view};
use surehook_testkit::forge::{APP_ID, APP_KEY, Dialect, TOKEN};
use surehook_testkit::receiver::Receiver;

use super::new_site;
use crate::problems::{assert_cleared, assert_reported};

#[track_caller]
fn assert_problems(forge: &Value, expected: &[&str]) {
    let problems = forge["app_problems"].as_array().unwrap();
    assert_eq!(problems.len(), expected.len(), "{problems:?}");
    for (problem, words) in problems.iter().zip(expected) {
        assert!(problem.as_str().unwrap().contains(words), "{problem}");
    }
    assert_eq!(forge["status"], if expected.is_empty() { "healthy" } else { "misconfigured" });
}

#[tokio::test]
async fn an_app_that_replaces_a_token_names_each_missing_step() {
    let site = new_site(Dialect::Github).await;
    let test = &site.test;
    let mock = &site.mock;
    site.create("acme/app", &[]);
    let listener = test.listen().await;
    site.set_hook(&listener, &site.connect(json!({})).await);
    mock.send_hook("ping", "{}").await;

    mock.install_app("acme");
    mock.set_hook_source("organization");
    mock.set_repository_selection("selected");
    mock.set_app_permissions(&["contents"]);
    mock.set_app_events(&[]);
    let app = request(json!({ "app_id": APP_ID, "app_key": APP_KEY }));
    let warnings = format!("{:?}", Box::pin(forges::update(&test.app, "acme", app)).await.unwrap().warnings);
    let report = view(Box::pin(doctor::check(&test.app)).await).to_string();
    let expected = ["only on selected repositories", "is inactive, so missed events cannot be recovered"];
    assert_problems(&site.show().await, &expected);
    for words in expected {
        assert!(warnings.contains(words) && report.contains(words), "{warnings}\n{report}");
    }

    mock.set_repository_selection("all");
    mock.set_hook_source("integration");
    assert_problems(&site.sync().await, &["these events: push, repository;"]);
    assert_cleared(test, "forge_hooks_rejected").await;
    mock.set_app_events(&["push", "repository"]);
    let receiver = Receiver::accepting().await;
    let events = ["push", "create", "pull_request"];
    let options =
        |scope| json!({ "repository": scope, "format": "github", "event_types": events, "expect_status": "ci" });
    test.add_endpoint("other", &receiver.url("/"), options("other/*")).await;
    assert_problems(&site.sync().await, &[]);

    test.add_endpoint("ci", &receiver.url("/"), options("acme/*")).await;
    let expected = ["Pull requests", "Commit statuses", "Checks", "these events: create, pull_request;"];
    assert_problems(&site.show().await, &expected);
    assert_cleared(test, "forge_hooks_rejected").await;

    let releases = json!({ "repository": "acme/*", "format": "github", "event_types": ["release"] });
    test.add_endpoint("releases", &receiver.url("/"), releases).await;
    let alert = assert_reported(test, "forge_hooks_rejected").await;
    assert!(alert["details"].as_str().unwrap().contains("pull_request, release;"), "{alert}");
    assert_problems(&site.update(json!({ "token": TOKEN })).await, &[]);
    assert_cleared(test, "forge_hooks_rejected").await;
}
