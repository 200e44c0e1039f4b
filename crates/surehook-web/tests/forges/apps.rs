//! Connections that authenticate as a GitHub App, and the limits of GitHub's API that Git does not share.

use std::time::Duration;

use serde_json::{Value, json};
use surehook_app::forges::{self, recovery};
use surehook_test_app::{ForgeSite, request};
use surehook_testkit::forge::{APP_ID, APP_KEY, Dialect, Installation, OTHER_APP_KEY, TOKEN};
use surehook_testkit::receiver::Receiver;

use super::new_site;
use crate::browser::Browser;
use crate::problems::{assert_cleared, assert_reported};

const APP: &str = "acme/app";
const HOUR: Duration = Duration::from_secs(3600);

/// A forge with one private repository and an installed app, and no connection.
async fn installed() -> ForgeSite {
    let site = new_site(Dialect::Github).await;
    site.create(APP, &[]);
    site.mock.install_app("acme");
    site
}

async fn connected() -> (ForgeSite, Value) {
    let site = installed().await;
    let added = site.connect(json!({ "app_id": APP_ID, "app_key": APP_KEY })).await;
    (site, added)
}

async fn stored_kinds(site: &ForgeSite) -> String {
    let sql = "SELECT string_agg(kind, ' ' ORDER BY kind) FROM forge_secrets";
    site.test.sql.query_one(sql, &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn an_invalid_credential_is_rejected_with_its_setting() {
    let site = installed().await;
    for (credential, setting, expected) in [
        (json!({}), "token", "needs a token, or a GitHub App's id and private key"),
        (json!({ "token": TOKEN, "app_id": APP_ID, "app_key": APP_KEY }), "token", "either a token or"),
        (json!({ "app_id": APP_ID }), "app_key", "private key is missing"),
        (json!({ "app_key": APP_KEY }), "app_id", "id is missing"),
        (json!({ "app_id": 0, "app_key": APP_KEY }), "app_id", "must be positive"),
        (json!({ "app_id": APP_ID, "app_key": TOKEN }), "app_key", "the whole .pem file"),
        (json!({ "app_id": APP_ID, "app_key": OTHER_APP_KEY }), "app_key", "is not one of the app 4242"),
        (json!({ "app_id": 7, "app_key": APP_KEY }), "app_id", "no app with the id 7"),
        (json!({ "app_id": APP_ID, "app_key": APP_KEY, "kind": "gitea" }), "app_id", "cannot use a GitHub App"),
    ] {
        let mut add = json!({ "name": "acme", "kind": "github", "url": site.mock.url(), "org": "acme" });
        add.as_object_mut().unwrap().extend(credential.as_object().unwrap().clone());
        let Err(error) = Box::pin(forges::add(&site.test.app, request(add))).await else { panic!("{expected}") };
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(error.setting().unwrap().key(), setting, "{error}");
    }
    assert_eq!(site.test.count("SELECT count(*) FROM forges").await, 0);
}

#[tokio::test]
async fn a_connection_changes_between_a_token_and_an_app_and_keeps_one_secret() {
    let site = installed().await;
    assert_eq!(site.connect(json!({})).await["app_id"], Value::Null);
    assert_eq!(site.update(json!({ "app_id": APP_ID, "app_key": APP_KEY })).await["app_id"], APP_ID);
    assert_eq!(stored_kinds(&site).await, "app_key hook");
    site.mock.set_token("another");
    site.push(APP).await;

    site.mock.set_app_key(OTHER_APP_KEY);
    site.mock.revoke_app_tokens();
    assert_eq!(site.update(json!({ "app_key": OTHER_APP_KEY })).await["app_id"], APP_ID);
    site.push(APP).await;

    // This is what `forge set --token-file` of release 0.4.0 stores.
    let sql = "INSERT INTO forge_secrets (connection_id, kind, secret) SELECT connection_id, 'credential', 'another' FROM forges";
    site.test.execute(sql).await;
    site.mock.set_installation(Installation::Removed);
    assert_eq!(site.sync().await["app_id"], Value::Null);
    site.push(APP).await;
    site.update(json!({ "token": "another" })).await;
    assert_eq!(stored_kinds(&site).await, "credential hook");
    assert_eq!(site.events().await, ["acme/app updated main"; 3]);
}

#[tokio::test]
async fn a_poll_renews_a_token_that_git_refuses() {
    let (site, _) = connected().await;
    let issued = site.mock.app_tokens_issued();
    site.mock.revoke_app_tokens();
    site.mock.commit(APP, "main");
    // Without a listing, Git is the first to use the token.
    site.test.execute("UPDATE remotes SET next_poll_at = now()").await;
    site.test.run_triggered_polls().await;
    assert_eq!(site.events().await, ["acme/app updated main"]);
    assert_eq!(site.mock.app_tokens_issued(), issued + 1);
}

#[tokio::test]
async fn a_suspended_or_removed_installation_has_an_alert_and_loses_no_push() {
    let (site, added) = connected().await;
    let listener = site.test.listen().await;
    site.set_hook(&listener, &added);
    for (installation, expected) in
        [(Installation::Suspended, "is suspended"), (Installation::Removed, "not installed")]
    {
        site.mock.set_installation(installation);
        site.mock.commit(APP, "main");
        let git_requests = site.mock.counts().git;
        assert_eq!(site.mock.send_hook("installation", "{}").await.status, 202);
        site.test.run_triggered_polls().await;
        assert_eq!(site.show().await["status"], "rejected", "the webhook triggers a listing");
        site.test.run_scheduled_polls().await;
        assert_eq!(site.mock.counts().git, git_requests, "the polls wait");
        site.test.execute("UPDATE forges SET failure_persists = true").await;
        let alert = assert_reported(&site.test, "forge_rejected").await.to_string();
        assert!(alert.contains(expected), "{alert}");

        site.mock.set_installation(Installation::Active);
        site.test.run_scheduled_polls().await;
        assert_eq!(site.events().await, ["acme/app updated main"]);
        assert_cleared(&site.test, "forge_rejected").await;
    }
}

#[tokio::test]
async fn the_deliveries_of_the_apps_webhook_are_recovered() {
    let (site, added) = connected().await;
    let test = &site.test;
    let receiver = Receiver::accepting().await;
    let options = json!({ "repository": "acme/*", "format": "github", "event_types": ["release"] });
    test.add_endpoint("ci", &receiver.url("/"), options).await;
    let _worker = test.start_worker();
    let listener = test.listen().await;
    let error = async || -> Option<String> {
        recovery::run_due(&test.app, true).await.unwrap();
        test.sql.query_one("SELECT last_error FROM forge_recovery", &[]).await.unwrap().get(0)
    };
    assert_eq!(error().await, None, "an app needs no webhook");

    let url = format!("{}/-/hooks/{}", listener.url, added["connection_id"].as_str().unwrap());
    site.mock.set_hook(&url, "wrong secret");
    let body = json!({ "action": "published", "repository": site.mock.repository_json(APP) }).to_string();
    assert_eq!(site.mock.send_hook("release", body.clone()).await.status, 401);
    site.set_hook(&listener, &added);
    assert_eq!(error().await, None);
    assert_eq!(receiver.wait_for(1).await[0].text(), body);

    site.mock.set_hook(&format!("{}/elsewhere", listener.url), "secret");
    let error = error().await.unwrap();
    assert!(error.contains("the app's own webhook does not have the connection's hook URL"), "{error}");
}

#[tokio::test]
async fn the_dashboard_adds_an_app_and_replaces_its_key_without_showing_it() {
    let site = installed().await;
    let browser = Browser::sign_in(&site.test).await;
    let form = browser.page("/-/add-forge").await;
    let csrf = form.split("name=\"csrf\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    let fields = |pem: &str| {
        let key = String::from_iter(pem.replace('\n', "\r\n").bytes().map(|byte| format!("%{byte:02X}")));
        format!("csrf={csrf}&app_id={APP_ID}&app_key={key}")
    };
    let add = format!("{}&kind=github&url={}&org=acme&token=&allow_private=on", fields(APP_KEY), site.mock.url());
    let mut shown = String::from_utf8(browser.submit("/-/add-forge", &add).await.body.to_vec()).unwrap();
    assert!(shown.contains("Activate the webhook in the app"), "{shown}");

    site.mock.set_app_key(OTHER_APP_KEY);
    site.mock.revoke_app_tokens();
    browser.submit("/-/forges/acme/app", &fields(OTHER_APP_KEY)).await;
    assert_eq!(site.sync().await["app_id"], APP_ID);
    for path in ["forges/acme", "audit"] {
        shown += &browser.page(&format!("/-/{path}")).await;
    }
    for pem in [APP_KEY, OTHER_APP_KEY] {
        assert!(!shown.contains(&pem.lines().nth(5).unwrap()[..20]));
    }
}

#[tokio::test]
async fn a_secondary_limit_of_githubs_api_holds_no_push() {
    let site = new_site(Dialect::Github).await;
    site.create(APP, &[]);
    site.connect(json!({})).await;
    let receiver = Receiver::accepting().await;
    let options = json!({ "repository": "acme/*", "format": "github", "event_types": ["pull_request"] });
    site.test.add_endpoint("ci", &receiver.url("/"), options).await;

    site.mock.throttle_searches(HOUR);
    site.test.compare_pull_requests().await;
    assert_eq!(site.mock.counts().refused, 1);
    site.create("acme/new", &[]);
    site.mock.commit(APP, "main");
    site.test.run_scheduled_polls().await;
    assert_eq!(site.events().await, ["acme/app updated main", "acme/new created main"]);

    site.mock.throttle(HOUR);
    site.mock.commit(APP, "main");
    site.test.run_scheduled_polls().await;
    assert_eq!(site.events().await, ["acme/app updated main"]);
    assert_eq!(site.mock.counts().refused, 2, "the API gets no further request");
}
