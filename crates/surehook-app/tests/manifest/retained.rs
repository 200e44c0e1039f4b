//! A manifest cannot reset a value that an upgrade has chosen without naming its key, and has no removed keys.

use serde_json::{Value, json};
use surehook_app::forges;
use surehook_store::COMPONENTS;
use surehook_test_app::view;
use surehook_testkit::forge::{MockForge, TOKEN};

use super::{Site, changes, forge_with};
use crate::operations::show_endpoint;

const RETAINED: [&str; 2] = ["none", "connection"];
const DEFAULTS: [&str; 2] = ["all", "forge"];

/// Returns the tables to the state in which the migrations find those of 0.3.0.
const DOWNGRADE: &str = "
    ALTER TABLE endpoints DROP retained_settings;
    ALTER TABLE forges DROP clone_url_from, DROP retained_settings;
    CREATE TABLE build_alerts (shared_at timestamptz);
    DELETE FROM surehook_migrations WHERE name = '20261231_forge_name_case'";

/// A manifest for 0.3.0, with further keys for its endpoint and its connection.
fn manifest(forge: &MockForge, endpoint_keys: &str, forge_keys: &str) -> String {
    format!(
        r#"
        [endpoints.ci]
        url = "https://ci.example.invalid/"
        repositories = ["acme/*"]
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

async fn settings(site: &Site) -> [Value; 2] {
    let endpoint = show_endpoint(&site.app, "ci").await;
    let forge = view(forges::list(&site.app.app).await.unwrap());
    [&endpoint["expect_pull_requests"], &forge[0]["clone_url_from"]].map(Value::clone)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_that_omits_a_retained_value_is_refused_with_the_line_to_add() {
    let forge = forge_with(&[]).await;
    let site = upgraded_site(&forge).await;
    let edited = manifest(&forge, "max_attempts = 7", "").replace("forges.acme", "forges.renamed");
    for options in [json!({ "prune": true, "offline": true }), json!({ "prune": true })] {
        let error = site.failure(&edited, options).await;
        for remedy in [
            r#"To keep it, add expect_pull_requests = "none""#,
            r#"For the default, add expect_pull_requests = "all""#,
            r#"To keep it, add clone_url_from = "connection""#,
        ] {
            assert!(error.contains(remedy), "{error}");
        }
    }
    assert_eq!(settings(&site).await, RETAINED);
    assert_eq!(show_endpoint(&site.app, "ci").await["max_attempts"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn once_an_applied_manifest_has_named_a_retained_value_omitting_it_restores_the_default() {
    let forge = forge_with(&[]).await;
    let site = upgraded_site(&forge).await;
    let exported = site.export().await;
    let without_keys = manifest(&forge, "", "");
    site.apply(&exported, json!({ "dry_run": true })).await;
    assert!(site.try_apply(&without_keys, json!({})).await.is_err());

    assert_eq!(changes(&site.apply(&exported, json!({})).await), Vec::<String>::new());
    assert_eq!(settings(&site).await, RETAINED);
    site.apply(&without_keys, json!({})).await;
    assert_eq!(settings(&site).await, DEFAULTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_can_name_the_defaults_instead() {
    let forge = forge_with(&[]).await;
    let site = upgraded_site(&forge).await;
    site.apply(&manifest(&forge, "expect_pull_requests = 'all'", "clone_url_from = 'forge'"), json!({})).await;
    assert_eq!(settings(&site).await, DEFAULTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_key_is_refused_with_its_remedy() {
    let forge = forge_with(&[]).await;
    let site = Site::new().await;
    let old = manifest(&forge, "template_safe = 'all'", "push_body_from = 'mirror'");
    let error = site.failure(&old, json!({})).await;
    for key in ["template_safe", "push_body_from"] {
        assert!(error.contains(&format!("{key}. Release 0.12.0 removed this setting. Delete the line")), "{error}");
    }
}
