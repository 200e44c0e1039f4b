//! What a connection's token can see, when it expires, and the repositories that are skipped without an alert.

use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_app::forges::{self, recovery};
use surehook_test_app::{ForgeSite, request, view};
use surehook_testkit::forge::{Dialect, TOKEN, TokenKind};

use super::new_site;
use crate::problems::{assert_cleared, assert_reported};

const AGE_REPORTS: &str = "UPDATE forge_unlisted_repositories SET reported_at = now() - interval '2 minutes'";

fn hook(site: &ForgeSite, name: &str, action: &str) -> String {
    json!({ "action": action, "ref": "refs/heads/main", "repository": site.mock.repository_json(name) }).to_string()
}

async fn report_first_push(site: &ForgeSite, name: &str) {
    let commit = site.mock.git(name, ["rev-parse", "main"]);
    site.mock.send_push_hook(name, "refs/heads/main", &"0".repeat(40), &commit).await;
}

/// Sets a token, and returns the result with its warnings.
async fn set_token(site: &ForgeSite, token: &str) -> Value {
    site.mock.set_token(token);
    view(Box::pin(forges::update(&site.test.app, "acme", request(json!({ "token": token })))).await.unwrap())
}

#[tokio::test]
async fn a_repository_that_only_webhooks_show_has_an_alert_until_the_token_sees_it() {
    let site = new_site(Dialect::Github).await;
    let test = &site.test;
    for name in ["acme/private", "acme/public"] {
        site.create(name, &[]);
    }
    site.mock.update("acme/public", |repository| repository.is_private = false);
    site.mock.set_token_kind(TokenKind::AwaitingApproval);
    let add = json!({
        "name": "acme", "kind": "github", "url": site.mock.url(), "org": "acme", "token": TOKEN, "allow_private": true,
    });
    let added = view(Box::pin(forges::add(&test.app, request(add))).await.unwrap());
    assert!(added["warnings"].to_string().contains("sees no private repository"), "{added}");
    let listener = test.listen().await;
    site.set_hook(&listener, &added);

    report_first_push(&site, "acme/private").await;
    test.run_triggered_polls().await;
    assert_eq!(site.show().await["status"], "incomplete");
    test.execute(AGE_REPORTS).await;
    let alert = assert_reported(test, "forge_incomplete").await.to_string();
    assert!(alert.contains("acme/private (webhooks name it"), "{alert}");

    // Each remedy resolves it.
    assert_eq!(site.update(json!({ "excludes": ["private"] })).await["status"], "healthy");
    assert_eq!(site.update(json!({ "excludes": [] })).await["status"], "incomplete");
    assert_eq!(test.sync_forge("acme", json!({ "prune": true })).await.unwrap()["status"], "healthy");
    report_first_push(&site, "acme/private").await;
    assert_eq!(site.sync().await["status"], "incomplete");
    site.mock.set_token_kind(TokenKind::FineGrained);
    assert_eq!(site.sync().await["repositories"], 2);
    assert_eq!(site.events().await, ["acme/private created main"], "the push that the webhook reported");
    assert_cleared(test, "forge_incomplete").await;
    assert!(!set_token(&site, TOKEN).await["warnings"].to_string().contains("private repository"));
}

#[tokio::test]
async fn a_push_that_a_webhook_reported_is_sent_however_late_the_token_sees_its_repository() {
    let site = new_site(Dialect::Github).await;
    let added = site.connect(json!({})).await;
    let listener = site.test.listen().await;
    site.set_hook(&listener, &added);
    // The repository then counts as new, as unclear, and as existing.
    for hidden_for_s in [0, 60, 600] {
        let name = format!("acme/after-{hidden_for_s}");
        site.create(&name, &[]);
        site.mock.update(&name, |repository| repository.is_hidden = true);
        report_first_push(&site, &name).await;
        site.sync().await;
        let created_at = site.mock.repository_json(&name)["created_at"].as_str().unwrap().to_owned();
        let listed_at = format!("'{created_at}'::timestamptz + interval '{hidden_for_s} seconds'");
        site.test.execute(&format!("UPDATE forges SET listed_at = {listed_at}")).await;
        site.mock.update(&name, |repository| repository.is_hidden = false);
        site.sync().await;
        assert_eq!(site.events().await, [format!("{name} created main")]);
    }
}

#[tokio::test]
async fn ordinary_webhooks_for_unlisted_repositories_open_no_alert() {
    let site = new_site(Dialect::Github).await;
    let added = site.connect(json!({ "excludes": ["excluded"] })).await;
    let listener = site.test.listen().await;
    site.set_hook(&listener, &added);
    let advisory = "acme/app-ghsa-2c4f-xq9r-77vw";
    for name in ["acme/excluded", "acme/late", "acme/short-lived", "other/app", advisory] {
        site.create(name, &[]);
        site.mock.send_hook("push", hook(&site, name, "")).await;
    }
    site.mock.update("acme/excluded", |repository| repository.is_hidden = true);
    site.mock.update("acme/late", |repository| repository.is_listed = false);
    // The deletion overtakes a push.
    site.mock.send_hook("repository", hook(&site, "acme/short-lived", "deleted")).await;
    site.mock.send_hook("push", hook(&site, "acme/short-lived", "")).await;
    site.mock.delete("acme/short-lived");
    site.mock.send_hook("pull_request", hook(&site, advisory, "opened")).await;

    let synced = site.sync().await;
    assert_eq!([&synced["status"], &synced["excluded"]], [&json!("healthy"), &json!(1)], "{synced}");
    assert_eq!(site.events().await, ["acme/late created main"]);
    let of_advisory = "SELECT count(*) FROM outbox_events WHERE aggregate_name LIKE '%ghsa%'";
    assert_eq!(site.test.count(of_advisory).await, 0);
}

#[tokio::test]
async fn a_repository_without_code_is_skipped_and_its_later_pushes_are_sent() {
    let site = new_site(Dialect::Gitea).await;
    site.create("acme/app", &[]);
    site.connect(json!({})).await;
    site.mock.create("acme/issues");
    let set_code = |has_code| {
        for name in ["acme/app", "acme/issues"] {
            site.mock.update(name, |repository| repository.has_code = has_code);
        }
    };
    set_code(false);
    let synced = site.sync().await;
    assert_eq!(synced["status"], "healthy", "{synced}");
    assert_eq!([&synced["repositories"], &synced["excluded"], &synced["importing"]], [0, 2, 0]);

    set_code(true);
    site.mock.commit("acme/app", "main");
    site.mock.commit("acme/issues", "main");
    site.sync().await;
    site.fetch("acme/app").await;
    assert_eq!(site.events().await, ["acme/app updated main", "acme/issues created main"]);
}

#[tokio::test]
async fn a_token_that_expires_within_a_week_has_an_alert_until_it_is_replaced() {
    for dialect in [Dialect::Github, Dialect::Gitlab] {
        let site = new_site(dialect).await;
        site.connect(json!({})).await;
        let now = forges::show(&site.test.app, "acme").await.unwrap().as_of;
        site.mock.set_token_expiry(Some(now + SignedDuration::from_hours(6 * 24)));
        let warnings = set_token(&site, "short-lived").await["warnings"].to_string();
        assert!(warnings.contains("the token expires on 2"), "{warnings}");
        let alert = assert_reported(&site.test, "forge_rejected").await.to_string();
        assert!(alert.contains("the token expires on 2"), "{alert}");

        site.mock.set_token_expiry(Some(now + SignedDuration::from_hours(9 * 24)));
        assert!(set_token(&site, "renewed").await["token_expires_at"].is_string());
        assert_cleared(&site.test, "forge_rejected").await;
    }
}

#[tokio::test]
async fn recovery_fails_only_where_an_operator_can_repair_it() {
    let failures = async |site: &ForgeSite| {
        recovery::run_due(&site.test.app, true).await.unwrap();
        site.test.count("SELECT count(last_error) FROM forge_recovery").await
    };
    for (owner, source, kind, expected) in [
        ("ada", "organization", TokenKind::Owner, 0),
        ("acme", "repository", TokenKind::Classic, 0),
        ("acme", "organization", TokenKind::Classic, 1),
        ("acme", "organization", TokenKind::FineGrained, 1),
    ] {
        let site = new_site(Dialect::Github).await;
        site.mock.set_token_kind(kind);
        site.mock.set_hook_source(source);
        let added = site.connect(json!({ "org": owner })).await;
        let listener = site.test.listen().await;
        site.set_hook(&listener, &added);
        assert_eq!(site.mock.send_hook("ping", "{}").await.status, 202);
        assert_eq!(failures(&site).await, expected, "{owner} {source} {kind:?}");
        // This declares that the webhook was removed on purpose.
        site.update(json!({ "rotate_hook_secret": true })).await;
        assert_eq!(failures(&site).await, 0);
    }
}
