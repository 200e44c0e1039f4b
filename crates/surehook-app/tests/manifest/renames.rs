//! Manifests that still have the old name of a repository.

use serde_json::{Value, json};
use surehook_app::forges::{self, SyncForge};
use surehook_app::repositories::lifecycle;

use super::portability::{connection, endpoint};
use super::{Site, changes, forge_with};
use crate::operations::warnings;

fn sync(site: &Site) {
    site.run(async |app| forges::sync(app, "acme", SyncForge::default()).await).unwrap();
}

async fn scopes(site: &Site, endpoint: &str) -> Value {
    site.exported_tables().await["endpoints"][endpoint]["repositories"].clone()
}

fn has_warning(applied: &Value, text: &str) -> bool {
    warnings(applied).iter().any(|warning| warning.contains(text))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_keeps_a_repository_that_was_renamed_in_the_forge() {
    let mut site = Site::new().await;
    let forge = forge_with(&["acme/api", "acme/web"]).await;
    let connection = connection(&mut site, &forge);
    let manifest = |scopes: &str| format!("{connection}{}", endpoint(&forge, scopes));
    let unchanged = manifest("'acme/api.git', 'acme/web'");
    site.apply(&unchanged, json!({})).await;

    for (old, new) in [("acme/api", "acme/v2"), ("acme/v2", "acme/core")] {
        forge.rename(old, new);
        sync(&site);
        let applied = site.apply(&unchanged, json!({ "prune": true })).await;
        assert_eq!(applied["changes"], json!([]));
        assert!(has_warning(&applied, &format!("Write \"{new}\" in repositories at line 10")), "{applied}");
    }
    let copied = unchanged.replace("endpoints.ci", "endpoints.other");
    assert!(has_warning(&site.apply(&copied, json!({ "dry_run": true })).await, "It was renamed to acme/core."));

    // A new repository with the old name is selected only as the warning says.
    forge.create("acme/api");
    sync(&site);
    assert_eq!(site.apply(&unchanged, json!({})).await["changes"], json!([]));
    site.apply(&manifest("'acme/api', 'acme/core', 'acme/web'"), json!({})).await;
    site.apply(&unchanged, json!({})).await;
    assert_eq!(scopes(&site, "ci").await, json!(["acme/api", "acme/web"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rename_that_the_apply_itself_discovers_is_followed() {
    let mut site = Site::new().await;
    let forge = forge_with(&["acme/api"]).await;
    let connection = connection(&mut site, &forge);
    site.apply(&format!("{connection}{}", endpoint(&forge, "'acme/api'")), json!({})).await;
    forge.rename("acme/api", "acme/core");
    forge.create("acme/new");
    let applied = site.apply(&format!("{connection}{}", endpoint(&forge, "'acme/api', 'acme/new'")), json!({})).await;
    assert!(has_warning(&applied, "acme/api was renamed to acme/core"), "{applied}");
    assert_eq!(scopes(&site, "ci").await, json!(["acme/core", "acme/new"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_table_of_a_renamed_repository_creates_no_second_one() {
    let mut site = Site::new().await;
    let forge = forge_with(&["vendor/lib"]).await;
    connection(&mut site, &forge);
    let remote = format!("url = '{}/vendor/lib.git'\ntoken = {{ file = 'token' }}\nallow_private = true", forge.url());
    let manifest = format!("[repositories.app]\n[remotes.lib]\n{remote}\n{}", endpoint(&forge, "'app', 'lib'"));
    site.apply(&manifest, json!({})).await;
    for (old, new) in [("app", "archive"), ("lib", "vendor/lib")] {
        site.run(async |app| lifecycle::rename(app, old, new).await).unwrap();
    }
    let applied = site.apply(&manifest, json!({ "prune": true })).await;
    assert_eq!(applied["changes"], json!([]));
    assert!(has_warning(&applied, "Write [remotes.\"vendor/lib\"] at line 2"), "{applied}");

    let applied = site.apply(&format!("[repositories.archive]\n{manifest}"), json!({})).await;
    assert_eq!(changes(&applied), ["create repository app", "update endpoint ci"]);
    assert_eq!(scopes(&site, "ci").await, json!(["app", "vendor/lib"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_migration_finds_earlier_renames_in_the_audit_log() {
    let site = Site::new().await;
    site.apply("[repositories.app]\n[repositories.web]\n[repositories.other]", json!({})).await;
    for (old, new) in [("app", "v2"), ("web", "app"), ("v2", "core")] {
        site.run(async |app| lifecycle::rename(app, old, new).await).unwrap();
    }
    site.app.execute("DROP TABLE manifest_lock, repository_former_names").await;
    site.app.execute(include_str!("../../../surehook-store/migrations/20261231_manifests.sql")).await;
    let sql = "SELECT string_agg(f.name || '>' || r.name, ' ' ORDER BY f.name)
                 FROM repository_former_names AS f JOIN repositories AS r USING (repository_id)";
    assert_eq!(site.app.sql.query_one(sql, &[]).await.unwrap().get::<_, &str>(0), "app>core v2>core web>app");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exclusion_keeps_its_repository_and_ignores_case_in_a_forge() {
    let mut site = Site::new().await;
    let forge = forge_with(&["acme/api", "acme/handbook", "acme/old-web"]).await;
    let connection = connection(&mut site, &forge);
    let manifest = format!("{connection}{}", endpoint(&forge, "'ACME/*', '!acme/Handbook', '!acme/OLD-*'"));
    site.apply(&manifest, json!({})).await;
    forge.rename("acme/handbook", "acme/manual");
    sync(&site);
    let applied = site.apply(&manifest, json!({})).await;
    assert_eq!(applied["changes"], json!([]));
    assert!(has_warning(&applied, "acme/handbook was renamed to acme/manual"), "{applied}");
    assert_eq!(scopes(&site, "ci").await, json!(["!acme/OLD-*", "!acme/manual", "ACME/*"]));
    let sql = "SELECT string_agg(name, ' ') FROM repositories, outbox_scoped_endpoints(repository_id::text, name)";
    assert_eq!(site.app.sql.query_one(sql, &[]).await.unwrap().get::<_, &str>(0), "acme/api");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_can_exclude_a_repository_that_it_declares_or_that_is_missing() {
    let site = Site::new().await;
    let forge = forge_with(&[]).await;
    let endpoint = endpoint(&forge, "'*', '!handbook', '!later'");
    let manifest = format!("[repositories.handbook]\n{endpoint}\nallow_missing = true");
    site.apply(&manifest, json!({})).await;
    assert_eq!(scopes(&site, "ci").await, json!(["!handbook", "!later", "*"]));
    assert_eq!(site.apply(&manifest, json!({})).await["changes"], json!([]));
}
