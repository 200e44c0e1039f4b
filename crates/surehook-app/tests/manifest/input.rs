//! Mistakes in a manifest.

use serde_json::json;

use super::{Site, forge_with};

const ENDPOINT: &str = "[endpoints.ci]\nurl = \"http://127.0.0.1:9/\"\nallow_private = true\n";

/// Each is line 5, after a valid repository and an endpoint without scopes.
const MALFORMED: [(&str, &str); 11] = [
    ("repo = \"app\"", "Did you mean repositories?"),
    ("```", "Markdown fence"),
    ("timeout = 5", "Unknown key timeout. Did you mean timeout_ms?"),
    ("secret_file = \"a\"", "Write secret = { file = \"PATH\" }."),
    ("paused = true", "Pausing is not a setting"),
    ("secret = \"hidden-value\"", "Write secret = { file"),
    ("secret = hidden-value", "Invalid TOML"),
    ("format = “gitea”", "typographic quotes"),
    ("[endpoints.ci]", "duplicate key"),
    ("[endpoint.other]", "Did you mean [endpoints.NAME]?"),
    ("[remotes.\"app.git\"]", "already used at line 1"),
];

/// Each is the last line of an otherwise valid endpoint.
const INVALID: [(&str, &str); 12] = [
    ("secret = { env = \"UNSET_FOR_THIS_TEST\" }", "UNSET_FOR_THIS_TEST is not set"),
    ("secret = { file = \"empty\" }", "the file empty is empty"),
    ("timeout_ms = \"10s\"", "timeout_ms must be an integer"),
    ("timeout_ms = 5", "not between 100 and 3600000"),
    ("on_dead = \"stop\"", "not one of"),
    ("format = \"gitub\"", "Invalid format"),
    ("branches = \"main\"", "branches must be an array"),
    ("branches = [\"^main$\"]", "Invalid glob"),
    ("body_template = '{\"a\": {{ nonsense }}}'", "unknown variable nonsense"),
    ("headers.Host = \"hidden-value\"", "Host"),
    ("headers.X-Count = 5", "must be a string"),
    ("ca_certificates = \"text\"", "ca_certificates"),
];

#[tokio::test(flavor = "multi_thread")]
async fn every_mistake_is_reported_with_its_line_before_anything_changes() {
    let mut site = Site::new().await;
    let forge = forge_with(&[]).await;
    for (line, expected) in MALFORMED {
        let error = site.failure(&format!("[repositories.app]\n{ENDPOINT}{line}"), json!({})).await;
        assert!(error.starts_with("line 5: ") && error.contains(expected), "{line}: {error}");
        assert!(!error.contains("hidden-value"), "{error}");
    }

    site.add_file("empty", "\n");
    site.add_file("token", "hidden-value");
    let access = format!("allow_private = true\nurl = '{}'\ntoken = {{ file = 'token' }}", forge.url());
    let mut tables = Vec::from_iter(INVALID.iter().enumerate().map(|(index, (line, expected))| {
        (format!("{}repositories = ['app']\n{line}", ENDPOINT.replace("ci", &format!("ci{index}"))), *expected)
    }));
    tables.extend([
        (format!("{ENDPOINT}repositories = ['app', 'absent']"), "no repository named absent"),
        ("[endpoints.private]\nalerts = true\nurl = 'http://127.0.0.1:9/'".into(), "use allow_private = true to"),
        ("[repositories.other]\npublic_read = true\ndefault_branch = 'a..b'".into(), "not a valid branch name"),
        ("[remotes.lib]".into(), "The key url is missing"),
        (format!("[forges.acme]\norg = 'acme'\n{access}\nkind = 'gogs'"), "kind must be one of"),
        (format!("[forges.revoked]\nkind = 'gitea'\norg = 'acme'\n{access}"), "Cannot list the repositories"),
    ]);
    let manifest = tables.iter().fold("[repositories.app]".to_owned(), |text, (table, _)| format!("{text}\n{table}"));
    let errors = site.failure(&manifest, json!({})).await;
    let mut last_line = 1;
    for ((table, expected), error) in tables.iter().zip(errors.lines()) {
        last_line += table.lines().count();
        let has_line = error.contains(&format!("line {last_line}: "));
        assert!(has_line && error.contains(expected), "{table}\n{errors}");
    }
    assert!(errors.lines().count() == tables.len() + 1 && !errors.contains("hidden-value"), "{errors}");
    assert_eq!(site.audit_entries().await + site.app.count("SELECT count(*) FROM repositories").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_warns_about_a_glob_that_would_match_nothing() {
    let site = Site::new().await;
    site.app.create_repository("old/app").await;
    let scopes = r#"repositories = ["old/*", "new/*", "nwe/*", "new/*-web"]"#;
    let preview =
        site.apply(&format!("{ENDPOINT}{scopes}\n[repositories.\"new/app\"]\n"), json!({ "dry_run": true })).await;
    let warnings = preview["warnings"].as_array().unwrap().iter().filter_map(|warning| warning.as_str());
    let unmatched = warnings.filter_map(|warning| warning.strip_prefix("endpoint ci: No repository matches "));
    assert_eq!(Vec::from_iter(unmatched), ["new/*-web.", "nwe/*."], "{preview}");
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_match_nothing_are_reported_with_the_keys_of_a_manifest() {
    let site = Site::new().await;
    site.app.create_repository("app").await;
    let work = site.app.checkout("app").await;
    work.commit("file", "text").await;
    site.app.push(&work, "HEAD:refs/heads/main").await;
    let cases = [
        ("repositories = ['app']\nbranches = ['master']", r#"such as branches = ["main"]"#),
        ("aggregate_id = 'order-*'", r#"use repositories = ["order-*"] instead of aggregate_id"#),
        ("repositories = ['*']\nevent_types = ['order.{paid']", "not a valid glob"),
    ];
    for (settings, expected) in cases {
        for dry_run in [true, false] {
            let result = site.apply(&format!("{ENDPOINT}{settings}"), json!({ "dry_run": dry_run })).await;
            let warnings = result["warnings"].as_array().unwrap().iter().filter_map(|warning| warning.as_str());
            assert_eq!(warnings.filter(|warning| warning.contains(expected)).count(), 1, "{result}");
        }
    }
}
