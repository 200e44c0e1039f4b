//! The page and the alert of an endpoint that deploys.

use serde_json::json;
use surehook_testkit::receiver::Receiver;

use crate::browser::Browser;
use crate::problems::{assert_cleared, assert_reported};
use crate::support::test_app;

#[tokio::test]
async fn the_page_names_the_last_commit_sent_and_offers_no_test() {
    let test = test_app().await;
    let hook = Receiver::accepting().await;
    test.create_repository("app").await;
    let options = json!({ "repository": "app", "branches": ["main"], "send": "latest", "paths": ["api/**"] });
    test.add_endpoint("prod", &hook.url("/"), options).await;
    let _services = (test.start_worker(), test.start_deployments());

    let work = test.checkout("app").await;
    let sent = work.commit("api/main", "text").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    test.drained().await;
    work.commit("web/page", "text").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    test.drained().await;

    let page = Browser::sign_in(&test).await.page("/-/endpoints/prod").await;
    let card = page.split_once("Last sent").unwrap().1.split_once("</table>").unwrap().0;
    for text in [&sent[..7], "1 push", "no selected path has changed"] {
        assert!(card.contains(text), "{text}: {card}");
    }
    assert!(!page.contains("Send test"));
}

#[tokio::test]
async fn a_held_deployment_is_reported_until_its_build_passes() {
    let test = test_app().await;
    let hook = Receiver::accepting().await;
    test.create_repository("app").await;
    let options =
        json!({ "repository": "app", "branches": ["main"], "send": "if-passed", "require_status": ["ci/test"] });
    test.add_endpoint("prod", &hook.url("/"), options).await;
    let _services = (test.start_worker(), test.start_deployments());
    let mut check = test.start_deadline_check().await;

    // Without a precedent, the build is not missing, so no other alert reports it.
    let work = test.checkout("app").await;
    let commit = work.commit("file", "text").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    test.drained().await;
    check.states_without_waiting(1).await;
    test.until("EXISTS (SELECT FROM deployments WHERE state = 'stuck')").await;
    let alert = assert_reported(&test, "deployment_held").await.to_string();
    assert!(alert.contains(&commit[..7]), "{alert}");

    let pass = "INSERT INTO commit_statuses (repository_id, sha, context, state, creator)
                SELECT repository_id, $1, 'ci/test', 'success', 'ci' FROM repositories";
    test.sql.execute(pass, &[&commit]).await.unwrap();
    assert!(hook.wait_for(1).await[0].text().contains(&commit));
    assert_cleared(&test, "deployment_held").await;
}
