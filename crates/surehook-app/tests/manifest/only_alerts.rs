//! An endpoint that only alerts cannot name a hosted repository. A manifest's plan agrees with the use cases, which
//! the form, the command and the API call.

use serde_json::json;
use surehook_app::endpoints;
use surehook_test_app::request;

use super::Site;

/// The URL gets no request, because nothing is pushed.
const URL: &str = "http://127.0.0.1:9/";
const REFUSAL: &str = "surehook hosts app, so no forge sends its webhooks";

fn watcher(name: &str, repositories: &str) -> String {
    format!("[endpoints.{name}]\nrepositories = [{repositories}]\nexpect_status = '*'\nallow_private = true\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_makes_an_endpoint_only_alert_for_a_hosted_repository() {
    let site = Site::new().await;
    let planned = format!("[repositories.app]\n{}", watcher("new", "'app'"));
    let failure = site.failure(&planned, json!({ "dry_run": true })).await;
    assert!(failure.contains(REFUSAL), "{failure}");

    site.app.create_repository("app").await;
    let options = json!({ "repository": "app", "expect_status": "*", "send": "never" });
    let refusal = site.app.try_add_endpoint("new", URL, options).await.unwrap_err().to_string();
    assert!(refusal.contains(REFUSAL), "{refusal}");

    // The refusal advises this glob.
    site.apply(&watcher("globbed", "'{app}'"), json!({})).await;
    site.app.add_endpoint("sending", URL, json!({ "repository": "app", "expect_status": "*" })).await;
    for (name, change) in [("sending", json!({ "send": "never" })), ("globbed", json!({ "repository": "app" }))] {
        let Err(refusal) = endpoints::update(&site.app.app, name, request(change)).await else { panic!("{name}") };
        assert!(refusal.to_string().contains(REFUSAL), "{refusal}");
    }
    for name in ["new", "sending", "globbed"] {
        let failure = site.failure(&watcher(name, "'app'"), json!({ "dry_run": true })).await;
        assert!(failure.contains(REFUSAL), "{failure}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_endpoint_keeps_its_hosted_repository_but_gains_no_other() {
    let site = Site::new().await;
    site.app.create_repository("app").await;
    site.app.create_repository("old").await;
    site.app.add_endpoint("ci", URL, json!({ "repository": "old", "expect_status": "*" })).await;
    site.app.execute("UPDATE endpoints SET send = 'never', url = ''").await;

    assert_eq!(site.apply(&watcher("ci", "'old'"), json!({})).await["changes"], json!([]));
    site.apply(&format!("{}skip_ci = true", watcher("ci", "'old', 'team/*'")), json!({})).await;
    let failure = site.failure(&watcher("ci", "'old', 'app'"), json!({ "dry_run": true })).await;
    assert!(failure.contains(REFUSAL), "{failure}");
}
