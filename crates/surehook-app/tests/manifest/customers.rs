//! A manifest never undoes what a customer has done with its token.

use serde_json::json;
use surehook_app::endpoints::RemoveEndpoint;
use surehook_app::manifest;
use surehook_app::restricted_tokens::owner_changes::{Manager, authenticate_manager};
use surehook_test_app::{request, view};

use super::{Site, changes};
use crate::operations::{set_endpoint, show_endpoint};

/// No worker runs, so nothing connects to these.
const OLD_URL: &str = "https://old.invalid/";
const NEW_URL: &str = "https://new.invalid/";

async fn customer(site: &Site) -> Manager {
    let token = site.app.token(json!({ "owner": "acme", "manage": true })).await;
    authenticate_manager(&site.app.app, &token).await.unwrap()
}

fn table(name: &str, url: &str) -> String {
    format!("[endpoints.'{name}']\nowner = 'acme'\nurl = '{url}'\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_endpoints_that_customers_have_added_are_neither_exported_nor_applied() {
    let site = Site::new().await;
    let customer = customer(&site).await;
    let added = customer.create(request(json!({ "name": "erp", "settings": { "url": NEW_URL } }))).await.unwrap();
    let name = view(added)["name"].as_str().unwrap().to_owned();
    site.apply(&table("given", OLD_URL), json!({})).await;

    let exported = manifest::export(&site.app.app).await.unwrap();
    assert!(exported.manifest.contains("endpoints.given") && !exported.manifest.contains(&name));
    assert!(exported.warnings.concat().contains("omits 1 endpoint that a customer"), "{:?}", exported.warnings);

    let earlier_export = table(&name, OLD_URL) + &table("given", NEW_URL);
    let applied = site.apply(&earlier_export, json!({ "prune": true })).await;
    assert_eq!(changes(&applied), ["update endpoint given"]);
    assert!(applied["warnings"].to_string().contains(&name), "{applied}");
    assert_eq!(show_endpoint(&site.app, &name).await["url"], NEW_URL);

    customer.remove(&name, RemoveEndpoint { purge: false }).await.unwrap();
    assert_eq!(site.apply(&earlier_export, json!({})).await["changes"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_fails_instead_of_undoing_a_customers_change() {
    let site = Site::new().await;
    let customer = customer(&site).await;
    let secret = json!({ "references": { "env:SECRET": surehook_test_app::OWNED_SECRET } });
    for (name, key, change) in [
        ("moved", "url", json!({ "url": NEW_URL })),
        ("headers", "headers.X-Key", json!({ "headers": { "X-Key": "1" } })),
        ("types", "event_types", json!({ "event_types": ["order.paid"] })),
        ("rekeyed", "secret", json!({ "secret": "whsec_YW5vdGhlciBrZXkgb2YgMjQgYnl0ZXMu" })),
    ] {
        let manifest = table(name, OLD_URL) + "secret = { env = 'SECRET' }\n";
        site.apply(&manifest, secret.clone()).await;
        customer.update(name, request(change)).await.unwrap();
        let error = site.failure(&format!("[repositories.app]\n{manifest}"), secret.clone()).await;
        assert!(error.contains(&format!("Its owner has changed {key},")), "{error}");
    }
    assert_eq!(site.app.count("SELECT count(*) FROM repositories").await, 0);

    // The operator's own keys still apply, and an administrator's change makes the URL the operator's again.
    let kept = table("moved", NEW_URL) + "event_types = ['order.*']";
    assert_eq!(changes(&site.apply(&kept, json!({})).await), ["update endpoint moved"]);
    set_endpoint(&site.app, "moved", json!({ "url": "https://third.invalid/" })).await;
    site.apply(&table("moved", OLD_URL), json!({})).await;

    customer.remove("moved", RemoveEndpoint { purge: false }).await.unwrap();
    let error = site.failure(&table("moved", OLD_URL), json!({})).await;
    assert!(error.contains("Its owner has removed this endpoint"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_finds_the_changes_of_customers_in_the_audit_log() {
    let site = Site::new().await;
    let customer = customer(&site).await;
    for name in ["moved", "corrected", "removed"] {
        site.apply(&table(name, OLD_URL), json!({})).await;
        customer.update(name, request(json!({ "url": NEW_URL }))).await.unwrap();
    }
    set_endpoint(&site.app, "corrected", json!({ "url": "https://third.invalid/" })).await;
    customer.remove("removed", RemoveEndpoint { purge: false }).await.unwrap();
    let undo = "ALTER TABLE endpoints DROP COLUMN changed_by_owner;
                DELETE FROM surehook_migrations WHERE name = 'm0332_owner_changes'";
    site.app.execute(undo).await;
    surehook_store::prepare(&site.app.database).await.unwrap();

    site.apply(&table("corrected", OLD_URL), json!({})).await;
    for (name, refusal) in [("moved", "has changed url"), ("removed", "has removed")] {
        let error = site.failure(&table(name, OLD_URL), json!({})).await;
        assert!(error.contains(refusal), "{error}");
    }
}
