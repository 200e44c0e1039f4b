//! Manifests and other changes keep the behavior that an upgrade has retained, until one names its setting.

use serde_json::{Value, json};
use surehook_app::forges;
use surehook_store::COMPONENTS;
use surehook_test_app::view;
use surehook_testkit::forge::{MockForge, TOKEN};

use super::{Site, changes, forge_with};
use crate::operations::{set_endpoint, show_endpoint};

const RETAINED: [&str; 3] = ["none", "none", "connection"];
const DEFAULTS: [&str; 3] = ["all", "own-text", "forge"];
const TEMPLATE: &str = "{{ '[1]' | safe }}";

/// Returns the tables to the state in which the migrations find those of 0.3.0.
const DOWNGRADE: &str = "
    ALTER TABLE endpoints DROP template_safe, DROP retained_settings;
    ALTER TABLE forges DROP clone_url_from, DROP retained_settings;
    DELETE FROM surehook_migrations WHERE name = '20261231_forge_name_case'";

/// A manifest for 0.3.0, with further keys for its endpoint and its connection.
fn manifest(forge: &MockForge, endpoint_keys: &str, forge_keys: &str) -> String {
    format!(
        r#"
        [endpoints.ci]
        url = "https://ci.example.invalid/"
        repositories = ["acme/*"]
        body_template = "{TEMPLATE}"
        expect_status = "ci"
        {endpoint_keys}

        [forges.acme]
        kind = "gitea"
        url = "{}"
        org = "acme"
        token = {{ file = "token" }}
        allow_private = true
        {forge_keys}
        "#,
        forge.url()
    )
}

async fn site_with(manifest: &str) -> Site {
    let mut site = Site::new().await;
    site.add_file("token", TOKEN);
    site.apply(manifest, json!({})).await;
    site
}

async fn upgraded_site(forge: &MockForge) -> Site {
    let site = site_with(&manifest(forge, "", "")).await;
    assert_eq!(settings(&site).await, DEFAULTS);
    site.app.execute(DOWNGRADE).await;
    let all = COMPONENTS.iter().flat_map(|(_, migrations)| *migrations);
    for migration in all.filter(|migration| migration.name.starts_with("20270101_retained")) {
        site.app.execute(migration.sql).await;
    }
    assert_eq!(settings(&site).await, RETAINED);
    site
}

async fn settings(site: &Site) -> [Value; 3] {
    let endpoint = show_endpoint(&site.app, "ci").await;
    let forge = view(forges::list(&site.app.app).await.unwrap());
    [&endpoint["expect_pull_requests"], &endpoint["template_safe"], &forge[0]["clone_url_from"]].map(Value::clone)
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_do_not_name_a_retained_setting_keep_it() {
    let forge = forge_with(&[]).await;
    let site = upgraded_site(&forge).await;
    for unchanged in [manifest(&forge, "", ""), site.export().await] {
        for options in [json!({ "offline": true }), json!({})] {
            assert_eq!(changes(&site.apply(&unchanged, options).await), Vec::<String>::new(), "{unchanged}");
        }
    }

    let edited = manifest(&forge, "max_attempts = 7", "interval_s = 600").replace("forges.acme", "forges.renamed");
    let applied = site.apply(&edited, json!({ "prune": true })).await;
    assert_eq!(changes(&applied), ["update forge renamed", "update endpoint ci"]);
    set_endpoint(&site.app, "ci", json!({ "body_template": TEMPLATE, "expect_status": "ci/*" })).await;
    site.app.update_forge("renamed", json!({ "excludes": ["old"] })).await.unwrap();
    assert_eq!(settings(&site).await, RETAINED);

    let tables = site.exported_tables().await;
    let endpoint = &tables["endpoints"]["ci"];
    let connection = &tables["forges"]["renamed"];
    let exported = [&endpoint["expect_pull_requests"], &endpoint["template_safe"], &connection["clone_url_from"]];
    assert_eq!(exported, RETAINED);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_opts_in_by_naming_the_defaults() {
    let forge = forge_with(&[]).await;
    let site = upgraded_site(&forge).await;
    let endpoint_keys = "expect_pull_requests = 'all'\ntemplate_safe = 'own-text'";
    site.apply(&manifest(&forge, endpoint_keys, "clone_url_from = 'forge'"), json!({})).await;
    assert_eq!(settings(&site).await, DEFAULTS);
    site.apply(&manifest(&forge, "", ""), json!({})).await;
    assert_eq!(settings(&site).await, DEFAULTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_upgrade_a_removed_key_returns_to_its_default() {
    let forge = forge_with(&[]).await;
    let endpoint_keys = "expect_pull_requests = 'none'\ntemplate_safe = 'none'";
    let site = site_with(&manifest(&forge, endpoint_keys, "clone_url_from = 'connection'")).await;
    assert_eq!(settings(&site).await, RETAINED);
    site.apply(&manifest(&forge, "", ""), json!({})).await;
    assert_eq!(settings(&site).await, DEFAULTS);
}
