//! Manifests whose installation or forge has changed since they were written.

use serde_json::json;
use surehook_app::forges::remotes::{self, FetchRemote};
use surehook_app::forges::{self, SyncForge};
use surehook_app::repositories::lifecycle::{self, DeleteRepository};
use surehook_test_app::{request, view};
use surehook_testkit::forge::{MockForge, TOKEN};

use super::{Site, changes, forge_with};
use crate::operations::{set_endpoint, warnings};

async fn exclude(site: &Site, glob: &str) {
    site.run(async |app| forges::update(app, "acme", request(json!({ "excludes": [glob] }))).await).unwrap();
    site.finish_first_fetches().await;
}

pub(super) fn connection(site: &mut Site, forge: &MockForge) -> String {
    site.add_file("token", TOKEN);
    let access = format!("url = '{}'\ntoken = {{ file = 'token' }}\nallow_private = true", forge.url());
    format!("[forges.acme]\nkind = 'gitea'\norg = 'acme'\n{access}\n")
}

pub(super) fn endpoint(forge: &MockForge, scopes: &str) -> String {
    format!("[endpoints.ci]\nurl = '{}/ci'\nallow_private = true\nrepositories = [{scopes}]\n", forge.url())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_applies_although_its_scopes_name_repositories_that_it_does_not_create() {
    let mut first = Site::new().await;
    let second = Site::new().await;
    let forge = forge_with(&["acme/api", "acme/excluded", "acme/gone"]).await;
    let scopes = "'acme/api', 'acme/excluded', 'acme/gone', 'old'";
    let connection = connection(&mut first, &forge);
    first.apply(&format!("[repositories.old]\n{connection}{}", endpoint(&forge, scopes)), json!({})).await;
    forge.delete("acme/gone");
    exclude(&first, "excluded").await;
    first.run(async |app| lifecycle::delete(app, "old", DeleteRepository::default()).await).unwrap();
    let exported = first.export().await;
    assert_eq!(first.apply(&exported, json!({ "prune": true })).await["changes"], json!([]));

    let references = json!({ "env:SUREHOOK_FORGE_ACME_TOKEN": TOKEN, "env:SUREHOOK_ENDPOINT_CI_SECRET": "a-secret" });
    let applied = second.apply(&exported, json!({ "references": references })).await;
    for name in ["acme/excluded", "acme/gone", "old (deleted)"] {
        assert_eq!(warnings(&applied).iter().filter(|text| text.contains(name)).count(), 1, "{name}: {applied}");
    }
    assert_eq!(second.export().await, exported);
    assert_eq!(second.apply(&exported, json!({ "prune": true })).await["changes"], json!([]));

    // The name can be written back, and matches once the repository is followed.
    set_endpoint(&second.app, "ci", json!({ "repository": "acme/excluded" })).await;
    exclude(&second, "other").await;
    forge.commit("acme/excluded", "main");
    second.run(async |app| remotes::fetch(app, "acme/excluded", FetchRemote::default()).await).unwrap();
    assert!(second.app.count("SELECT count(*) FROM outbox_lanes WHERE last_seq > done_seq").await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_keeps_both_kinds_of_events_where_a_filter_would_imply_pushes() {
    let (first, second) = (Site::new().await, Site::new().await);
    let table = "[endpoints.ci]\nurl = 'https://ci.example.com/'\nrepositories = ['team/*']\nbranches = ['main']\n";
    first.apply(table, json!({})).await;
    // As release 0.11.0 stored it.
    first.app.execute("UPDATE endpoints SET event_types = NULL").await;

    let references = json!({ "env:SUREHOOK_ENDPOINT_CI_SECRET": "a-secret" });
    second.apply(&first.export().await, json!({ "references": references })).await;
    let matching = "SELECT count(*) FROM outbox_matching_endpoints('order.paid', 'team/order-1', 'team/order-1')";
    assert_eq!(second.app.count(matching).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_that_is_new_upstream_is_found_and_a_misspelled_one_is_reported() {
    let mut site = Site::new().await;
    let forge = forge_with(&["acme/api"]).await;
    let connection = connection(&mut site, &forge);
    site.apply(&connection, json!({})).await;
    let manifest = |scopes: &str| format!("{connection}{}", endpoint(&forge, scopes));
    let error = site.failure(&manifest("'acne/api'"), json!({})).await;
    assert!(error.contains("Did you mean acme/api?") && error.contains("allow_missing"), "{error}");

    forge.create("acme/new");
    for (dry_run, repositories) in [(true, 1), (false, 2)] {
        let applied = site.apply(&manifest("'acme/new', 'acme/apj'"), json!({ "dry_run": dry_run })).await;
        assert_eq!(changes(&applied), ["create endpoint ci"]);
        let missing = Vec::from_iter(warnings(&applied).into_iter().filter(|text| text.contains("no repository")));
        assert!(matches!(missing[..], [text] if text.ends_with("Did you mean acme/api?")), "{applied}");
        assert_eq!(site.app.count("SELECT count(*) FROM repositories").await, repositories);
    }
    forge.rename("acme/new", "acme/renamed");
    site.run(async |app| forges::sync(app, "acme", SyncForge::default()).await).unwrap();
    assert_eq!(site.exported_tables().await["endpoints"]["ci"]["repositories"], json!(["acme/apj", "acme/renamed"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn renaming_a_connection_keeps_its_identity_and_secrets() {
    let mut site = Site::new().await;
    let forge = forge_with(&["acme/api"]).await;
    let connection = connection(&mut site, &forge);
    site.apply(&format!("{connection}{}", endpoint(&forge, "'acme/api'")), json!({})).await;
    let before = view(forges::show(&site.app.app, "acme").await.unwrap());
    let renamed = site.export().await.replace("[forges.acme]", "[forges.acme2]\ninterval_s = 600");
    let error = site.failure(&renamed, json!({ "references": { "env:SUREHOOK_FORGE_ACME_TOKEN": TOKEN } })).await;
    assert!(error.contains("apply with --prune"), "{error}");

    for dry_run in [true, false] {
        let applied = site.apply(&renamed, json!({ "prune": true, "dry_run": dry_run })).await;
        assert_eq!(changes(&applied), ["update forge acme2"]);
        assert_eq!(
            applied["changes"][0]["settings"][1],
            json!({ "key": "name", "old": "\"acme\"", "new": "\"acme2\"" })
        );
    }
    let after = view(forges::show(&site.app.app, "acme2").await.unwrap());
    for key in ["connection_id", "hook_url", "repositories"] {
        assert_eq!(after[key], before[key], "{key}");
    }
    assert_eq!(after["interval_s"], 600);
    assert_eq!(site.apply(&renamed, json!({ "prune": true })).await["changes"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_names_the_repositories_of_a_forge_in_any_case() {
    let mut site = Site::new().await;
    let forge = forge_with(&["Acme/API"]).await;
    let manifest = format!("{}{}", connection(&mut site, &forge), endpoint(&forge, "'acme/api', 'acme/a*'"));
    let applied = site.apply(&manifest, json!({})).await;
    assert!(!warnings(&applied).concat().to_lowercase().contains("no repository"), "{applied}");
    assert_eq!(site.exported_tables().await["endpoints"]["ci"]["repositories"], json!(["Acme/API", "acme/a*"]));
    assert_eq!(site.apply(&manifest, json!({})).await["changes"], json!([]));

    forge.rename("Acme/API", "Acme/Core");
    site.run(async |app| forges::sync(app, "acme", SyncForge::default()).await).unwrap();
    assert_eq!(site.apply(&manifest, json!({})).await["changes"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chosen_interval_survives_export_and_apply_even_if_it_is_a_minute() {
    const CHOSEN: &str = "SELECT count(*) FROM forge_budgets WHERE is_interval_chosen";
    let mut site = Site::new().await;
    let forge = forge_with(&[]).await;
    let automatic = connection(&mut site, &forge);
    let chosen = automatic.replace("allow_private = true", "allow_private = true\ninterval_s = 60");
    for (manifest, interval_s) in [(&chosen, Some(60)), (&automatic, None), (&chosen, Some(60))] {
        assert_eq!(changes(&site.apply(manifest, json!({})).await).len(), 1);
        assert_eq!(site.app.count(CHOSEN).await, i64::from(interval_s.is_some()));
        assert_eq!(site.exported_tables().await["forges"]["acme"]["interval_s"].as_i64(), interval_s);
        let exported = site.export().await;
        assert_eq!(site.apply(&exported, json!({})).await["changes"], json!([]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exported_slack_endpoint_needs_no_signing_secret() {
    let first = Site::new().await;
    first.app.add_endpoint("chat", "http://127.0.0.1:1/", json!({ "alerts": true, "format": "slack" })).await;
    let exported = first.export().await;

    let second = Site::new().await;
    let applied = second.apply(&exported, json!({})).await;
    assert_eq!(changes(&applied), ["create endpoint chat"]);
    assert!(warnings(&applied).is_empty() && applied["changes"][0]["secret"].is_null(), "{applied}");
    assert!(changes(&second.apply(&exported, json!({})).await).is_empty());

    let signed = exported.replace("chat", "signed").replace("slack", "native");
    assert!(second.failure(&signed, json!({})).await.contains("there is no value to keep"));
}
