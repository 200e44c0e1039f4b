//! Creating, exporting, changing and pruning.

use std::process::Command;

use serde_json::json;
use surehook_testkit::forge::{MockForge, TOKEN};

use super::{Site, changes, forge_with};
use crate::operations::pause_endpoint;

const URL: &str = "https://bot:hidden-password@127.0.0.1:9/job?token=hidden-query&ref={{ ref }}";

const REPOSITORIES: [&str; 3] = ["acme/api", "acme/old-site", "other/lib"];

/// Returns a manifest with every kind of resource and secret, and adds the files that it names.
pub(super) fn full_manifest(site: &mut Site, forge: &MockForge) -> String {
    let openssl = "req -x509 -newkey ed25519 -nodes -subj /CN=client -keyout client.key -out client.pem";
    let output = Command::new("openssl").args(openssl.split(' ')).current_dir(site.app.data()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    for name in ["client.key", "client.pem"] {
        site.add_file(name, &std::fs::read_to_string(site.app.data().join(name)).unwrap());
    }
    for (name, secret) in [("token", TOKEN), ("one", "hidden-one"), ("two", "hidden-two"), ("url", URL)] {
        site.add_file(name, &format!("{secret}\r\n"));
    }
    include_str!("full.toml").replace("{forge}", &forge.url())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_no_secrets_and_recreates_the_installation() {
    let mut first = Site::new().await;
    let second = Site::new().await;
    let forge = forge_with(&REPOSITORIES).await;
    let manifest = full_manifest(&mut first, &forge);
    let preview = first.apply(&manifest, json!({ "dry_run": true })).await;
    assert_eq!(first.audit_entries().await + first.app.count("SELECT count(*) FROM endpoints").await, 0);

    let applied = first.apply(&manifest, json!({})).await;
    let created = ["repository team/app", "remote vendor/lib", "forge acme", "endpoint ci-eu", "endpoint ci.eu"];
    assert_eq!(changes(&applied), created.map(|name| format!("create {name}")));
    assert_eq!(changes(&preview), changes(&applied));
    assert!(applied["changes"][2]["hook_secret"].is_string() && applied["changes"][3]["secret"].is_null());
    let exported = first.export().await;
    let entries = first.audit_entries().await;
    for text in [&preview.to_string(), &applied.to_string(), &exported] {
        assert!(!["hidden-", TOKEN, "PRIVATE KEY"].iter().any(|secret| text.contains(secret)), "{text}");
    }
    assert!(!exported.contains("[remotes.\"acme/api\"]"), "{exported}");
    for text in [&manifest, &exported] {
        assert_eq!(first.apply(text, json!({ "prune": true })).await["changes"], json!([]));
    }
    assert_eq!(first.audit_entries().await, entries);

    let refusal = second.failure(&exported, json!({})).await;
    assert!(refusal.contains("SUREHOOK_FORGE_ACME_TOKEN is not set, and there is no value to keep"), "{refusal}");
    let tables = first.exported_tables().await;
    let key = std::fs::read_to_string(first.app.data().join("client.key")).unwrap();
    let variables = [
        ("/forges/acme/token", TOKEN),
        ("/remotes/vendor~1lib/token", TOKEN),
        ("/endpoints/ci-eu/url", URL),
        ("/endpoints/ci-eu/secret", "hidden-one"),
        ("/endpoints/ci-eu/headers/X-Api-Key", "hidden-header"),
        ("/endpoints/ci-eu/client_key", key.as_str()),
        ("/endpoints/ci.eu/secret", "hidden-two"),
    ];
    let mut references = json!({});
    for (path, value) in variables {
        let variable = tables.pointer(path).unwrap()["env"].as_str().unwrap();
        references[format!("env:{variable}")] = json!(value);
    }
    second.apply(&exported, json!({ "references": references })).await;
    assert_eq!(second.export().await, exported);
    // The original manifest also compares the secrets.
    let applied = second.apply(&manifest, json!({ "references": first.references })).await;
    for list in ["changes", "kept", "undeclared"] {
        assert_eq!(applied[list], json!([]), "{list}");
    }

    let other = forge_with(&[]).await;
    let moved = manifest.replacen(&format!("url = \"{}\"", forge.url()), &format!("url = \"{}\"", other.url()), 1);
    assert!(first.failure(&moved, json!({})).await.contains("url cannot be changed"));
    assert_eq!(other.counts().api, 0, "the token must not reach another server");

    let certificate = std::fs::read_to_string(first.app.data().join("client.pem")).unwrap();
    let sql = "UPDATE remotes SET ca_certificates = $1 WHERE connection_id IS NULL";
    first.app.sql.execute(sql, &[&format!("{key}{certificate}")]).await.unwrap();
    let exported = first.exported_tables().await;
    assert_eq!(exported["remotes"]["vendor/lib"]["ca_certificates"], certificate);
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_settings_return_to_their_defaults_and_pruning_keeps_repositories() {
    let mut site = Site::new().await;
    let forge = forge_with(&REPOSITORIES).await;
    let manifest = full_manifest(&mut site, &forge);
    site.apply(&manifest, json!({})).await;
    pause_endpoint(&site.app, "ci.eu").await;
    let endpoints = r#"
[endpoints.ci-eu]
url = "http://127.0.0.1:9/{{ after }}"
repositories = ["team/app"]
format = "template"
allow_private = true

[endpoints."ci.eu"]
url = "http://127.0.0.1:9/hook"
repositories = ["acme/api"]
format = "gitea"
allow_private = true
"#;
    let minimal = format!("[repositories.\"team/app\"]\n{endpoints}");
    let applied = site.apply(&minimal, json!({})).await;
    assert_eq!(changes(&applied), ["update repository team/app", "update endpoint ci-eu", "update endpoint ci.eu"]);
    assert_eq!(applied["undeclared"], json!(["forge acme", "remote vendor/lib"]));
    assert!(!applied.to_string().contains("hidden-"), "{applied}");
    let exported = site.exported_tables().await;
    assert_eq!(exported["repositories"]["team/app"], json!({ "default_branch": "trunk" }));
    for name in ["ci-eu", "ci.eu"] {
        let keys = Vec::from_iter(exported["endpoints"][name].as_object().unwrap().keys());
        assert_eq!(keys, ["allow_private", "format", "repositories", "secret", "url"], "{name}");
    }
    let kept = "SELECT count(*) FROM endpoints WHERE name = 'ci.eu' AND secret = 'hidden-two' AND state = 'paused'";
    assert_eq!(site.app.count(kept).await, 1);

    let moved = site.export().await.replace(&format!("{}/other", forge.url()), "http://127.0.0.1:9/other");
    assert!(site.failure(&moved, json!({})).await.contains("never sent to another server"));
    let reformatted = minimal.replace("\"gitea\"", "\"github\"");
    assert!(site.failure(&reformatted, json!({})).await.contains("line 12: endpoint ci.eu: format cannot be"));
    assert!(site.failure("# nothing\n", json!({ "prune": true })).await.contains("declares nothing"));

    let repositories = site.app.count("SELECT count(*) FROM repositories WHERE state = 'active'").await;
    let only_one = endpoints.split("\n\n").next().unwrap();
    let pruned = ["remove endpoint ci.eu", "remove forge acme", "remove remote vendor/lib"];
    assert_eq!(changes(&site.apply(only_one, json!({ "prune": true, "dry_run": true })).await), pruned);
    assert_eq!(changes(&site.apply(only_one, json!({ "prune": true })).await), pruned);
    assert_eq!(site.apply(only_one, json!({ "prune": true })).await["changes"], json!([]));
    assert_eq!(site.app.count("SELECT count(*) FROM repositories WHERE state = 'active'").await, repositories);
}
