//! A view grant shows a repository's results, and nothing of its contents.

use serde_json::json;
use surehook_test_app::TestApp;

use crate::browser::Browser;
use crate::support::test_app;

/// Only the payload of a push has it.
const FILE: &str = "confidential-plan";

/// Creates a repository with one push. Returns the ids of the commit and the event.
async fn pushed(test: &TestApp, admin: &str, name: &str) -> (String, String) {
    test.create_repository(name).await;
    let work = test.checkout(name).await;
    std::fs::write(work.path().join(FILE), name).unwrap();
    work.ok(["add", FILE]).await;
    work.ok(["commit", "--quiet", "--message", "Add a file"]).await;
    test.push(&work, "HEAD:refs/heads/main").await;
    let events = test.call(admin, "GET", &format!("/api/v1/events?repository={name}"), None).await.json();
    (work.ok(["rev-parse", "HEAD"]).await, events["items"][0]["event_id"].as_str().unwrap().to_owned())
}

#[tokio::test]
async fn a_view_grant_shows_results_but_no_payloads() {
    let test = test_app().await;
    let admin = test.token(json!({ "is_admin": true })).await;
    test.add_endpoint("ci", "http://127.0.0.1:9/", json!({ "repository": "*" })).await;
    let (commit, event) = pushed(&test, &admin, "team/viewed").await;
    let (_, read_event) = pushed(&test, &admin, "team/read").await;
    let (_, other_event) = pushed(&test, &admin, "other").await;
    let grants = json!({ "view": ["team/*"], "read": ["team/read"] });
    let token = test.token(grants.clone()).await;

    let get = async |path: &str| {
        let response = test.call(&token, "GET", path, None).await;
        (response.status, String::from_utf8_lossy(&response.body).into_owned())
    };
    for path in [
        format!("/api/v1/commits/{commit}/progress"),
        format!("/api/v1/search?q={commit}"),
        "/api/v1/events?repository=team/viewed&outcomes=true".into(),
        "/api/v1/deliveries?repository=team/viewed".into(),
    ] {
        let (status, body) = get(&path).await;
        assert!(status == 200 && body.contains(&event) && !body.contains(FILE), "{path}: {status} {body}");
    }
    for (path, expected) in [
        (format!("/api/v1/events/{event}"), 403),
        ("/api/v1/repositories/team%2Fviewed/events?after=0".into(), 403),
        ("/api/v1/repositories/team%2Fviewed.git/events?after=0".into(), 403),
        (format!("/api/v3/repos/team/viewed/commits/{commit}"), 404),
        (format!("/api/v1/events/{other_event}"), 404),
        (format!("/api/v1/events/{read_event}"), 200),
        ("/api/v1/repositories/team%2Fread/events?after=0".into(), 200),
    ] {
        let (status, body) = get(&path).await;
        assert_eq!((status, body.contains(FILE)), (expected, expected == 200), "{path}: {body}");
    }

    let browser = Browser::with_token(&test, grants).await;
    let page = browser.page(&format!("/-/events/{event}")).await;
    assert!(page.contains("Add a file") && !page.contains(FILE), "{page}");
    assert!(browser.page(&format!("/-/events/{read_event}")).await.contains(FILE));
}
