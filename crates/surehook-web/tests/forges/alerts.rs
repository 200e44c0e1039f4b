//! The alerts of a connection when the token, the forge or single repositories fail.

use serde_json::json;
use surehook_app::repositories::lifecycle;
use surehook_testkit::forge::{Dialect, Fault, TOKEN};
use surehook_testkit::receiver::MockResponse;

use super::new_site;
use crate::problems::{assert_cleared, assert_reported, assert_shown_everywhere};

#[tokio::test]
async fn each_failure_of_a_connection_has_one_alert() {
    let site = new_site(Dialect::Github).await;
    let test = &site.test;
    site.create("acme/a", &[]);
    site.create("acme/b", &[]);
    let admin = test.token(json!({ "is_admin": true })).await;
    let mut add = json!({ "name": "acme", "kind": "github", "url": site.mock.url(), "org": "acme", "token": TOKEN });
    assert!(test.call(&admin, "POST", "/api/v1/forges", Some(&add)).await.status >= 400);
    assert_eq!(site.mock.counts().api, 0, "a private address needs permission");
    add["allow_private"] = true.into();
    let added = test.call(&admin, "POST", "/api/v1/forges", Some(&add)).await;
    assert_eq!(added.status, 201, "{added:?}");
    test.run_scheduled_polls().await;

    site.mock.set_token("renewed");
    test.run_scheduled_polls().await;
    assert_shown_everywhere(test, "forge_rejected", true).await;
    site.mock.set_token(TOKEN);
    assert_eq!(test.call(&admin, "PATCH", "/api/v1/forges/acme", Some(&json!({ "token": TOKEN }))).await.status, 200);
    assert_cleared(test, "forge_rejected").await;
    site.mock.fail(Fault::Unavailable);
    test.run_scheduled_polls().await;
    assert_shown_everywhere(test, "forge_unreachable", true).await;
    site.mock.recover();
    site.sync().await;
    assert_cleared(test, "forge_unreachable").await;
    assert_eq!(test.count("SELECT count(*) FROM alerts WHERE starts_with(kind, 'remote_')").await, 0);

    site.mock.fail(Fault::Route("/acme/b.git", MockResponse::status(500)));
    test.create_repository("acme/taken").await;
    for name in ["acme/-invalid", "acme/taken", "acme/.github"] {
        site.create(name, &[]);
    }
    test.run_scheduled_polls().await;
    assert_eq!(site.events().await, ["acme/.github created main"]);
    assert_shown_everywhere(test, "forge_incomplete", true).await;
    let all =
        "SELECT count(*) FROM alerts WHERE resolved_at IS NULL AND details ~ 'acme/-invalid.*acme/taken.*acme/b '";
    assert_eq!(test.count(all).await, 1, "one alert for three repositories");
    site.mock.delete("acme/b");
    lifecycle::rename(&test.app, "acme/taken", "hosted").await.unwrap();
    site.update(json!({ "excludes": ["-invalid", "b"] })).await;
    assert_cleared(test, "forge_incomplete").await;
    assert_eq!(site.events().await, ["acme/taken created main"]);

    let listener = test.listen().await;
    test.execute(&format!("UPDATE storages SET public_url = '{}'", listener.url)).await;
    let hook_url = site.show().await["hook_url"].as_str().unwrap().to_owned();
    assert!(hook_url.starts_with(&listener.url), "{hook_url}");
    site.mock.set_hook(&hook_url, "wrong");
    for _ in 0..3 {
        site.mock.send_hook("push", "{}").await;
    }
    assert_shown_everywhere(test, "forge_hooks_rejected", true).await;
    assert!(site.update(json!({ "rotate_hook_secret": true })).await["hook_secret"].is_string());
    assert_shown_everywhere(test, "forge_hooks_rejected", false).await;
}

#[tokio::test]
async fn hidden_repositories_have_one_alert_until_they_return_or_are_confirmed_as_deleted() {
    let site = new_site(Dialect::Gitlab).await;
    for name in ["acme/deleted", "acme/hidden", "acme/kept", "acme/marked", "acme/moved"] {
        site.create(name, &[]);
    }
    site.connect(json!({})).await;
    site.mock.delete("acme/deleted");
    site.mock.update("acme/hidden", |repository| repository.is_hidden = true);
    site.mock.update("acme/marked", |repository| repository.is_marked_for_deletion = true);
    site.mock.rename("acme/moved", "other/moved");
    site.mock.commit("acme/hidden", "main");
    assert_eq!(site.sync().await["gone"], json!(["acme/marked", "acme/moved"]));

    site.test.run_scheduled_polls().await;
    let alert = assert_reported(&site.test, "forge_incomplete").await.to_string();
    assert!(alert.contains("acme/deleted (the token") && alert.contains("acme/hidden (the token"), "{alert}");
    assert_eq!(site.test.count("SELECT count(*) FROM alerts WHERE kind = 'forge_incomplete'").await, 1);

    assert_eq!(site.confirm("acme/deleted").await["state"], "gone");
    assert_eq!(site.show().await["skipped"][0]["name"], "acme/hidden");
    site.mock.update("acme/hidden", |repository| repository.is_hidden = false);
    site.test.run_scheduled_polls().await;
    assert_cleared(&site.test, "forge_incomplete").await;
    assert_eq!(site.events().await, ["acme/hidden updated main"]);
}
