//! The flags of scopes, formats, filters and templates, and what the commands print about them. No server runs.

use serde_json::json;

use super::stderr;
use crate::world::World;

/// No worker runs, so nothing connects to this address.
const URL: &str = "http://127.0.0.1:9/";

#[tokio::test]
async fn flags_set_the_format_event_types_and_templates() {
    let world = World::new().await;
    let file = world.data().join("body.j2");
    let utf16 = Vec::from_iter("\u{feff}b={{ branch }}".encode_utf16().flat_map(u16::to_le_bytes));
    std::fs::write(&file, utf16).unwrap();
    let template = ["--template-file", file.to_str().unwrap(), "--content-type", "text/plain"];
    world.endpoint("template", "*", URL, &[&template[..], &["--on-dead", "block"]].concat());
    let shown = world.json(&["endpoint", "show", "template"]);
    assert_eq!(shown["template"]["body"], "b={{ branch }}");
    assert_eq!(shown["template"]["content_type"], "text/plain");
    assert_eq!(shown["on_dead"], "block");

    world.endpoint("forge", "*", URL, &["--format=github", "--event-type=create", "--event-type", "delete,push"]);
    assert_eq!(world.json(&["endpoint", "show", "forge"])["event_types"], json!(["push", "create", "delete"]));
    assert_eq!(world.json(&["endpoint", "set", "forge", "--event-type", "create"])["event_types"], json!(["create"]));
    let all = world.json(&["endpoint", "set", "forge", "--all-event-types"]);
    assert_eq!(all["event_types"], json!(["push", "create", "delete"]));
}

#[tokio::test]
async fn scopes_warnings_and_the_outcomes_of_an_event_are_printed() {
    let world = World::new().await;
    world.endpoint("ci", "team/svc-*", URL, &["--repo", "web/*", "--repo", "*/app"]);
    world.run(&["repo", "create", "team/app"]);
    world.endpoint("typo", "team/app", URL, &["--event-type", "psuh"]);
    let list = world.run(&["endpoint", "list"]);
    assert!(list.contains("team/svc-*, web/*, */app"), "{list}");
    assert!(list.contains("check event types"), "{list}");
    let warning = stderr(&world, &["endpoint", "show", "typo"]).unwrap();
    assert!(warning.contains(r#""psuh", which matches nothing"#), "{warning}");

    let row = world.sql.query_one("SELECT outbox_enqueue('Happened', 'web/site', '{}')::text", &[]).await.unwrap();
    let text = world.run(&["event", "show", row.get(0)]);
    for (name, expected) in [("ci", "pending"), ("typo", "outside the endpoint's scope")] {
        assert!(text.lines().any(|line| line.trim().starts_with(name) && line.contains(expected)), "{name}: {text}");
    }

    let warning = stderr(&world, &["repo", "rename", "team/app", "team/moved"]).unwrap();
    assert!(warning.contains("endpoint ci covered"), "{warning}");
    let warning = stderr(&world, &["repo", "delete", "team/moved", "--yes"]).unwrap();
    assert!(warning.contains("repository team/moved was deleted"), "{warning}");
}

#[tokio::test]
async fn set_replaces_only_the_named_filters_and_rejects_patterns_that_cannot_match() {
    let world = World::new().await;
    world.endpoint("ci", "*", URL, &["--branch", "main", "--path", "src", "--skip-ci", "--skip-deletions"]);
    for (option, pattern) in [
        ("--branch", "[a"),
        ("--branch", "!"),
        ("--branch", "^main$"),
        ("--branch", "main,dev"),
        ("--branch", "refs/tags/v1"),
        ("--ref", "main"),
        ("--path", "../src"),
    ] {
        let error = stderr(&world, &["endpoint", "set", "ci", option, pattern]).unwrap_err();
        assert!(error.contains(&format!("invalid value '{pattern}'")), "{error}");
    }
    let set = |options: &[&str]| world.json(&[&["endpoint", "set", "ci"], options].concat())["filter"].take();
    assert_eq!(
        set(&["--branch", "dev"]),
        json!({ "branches": ["dev"], "tags": [], "refs": [], "paths": ["src"], "skip_ci": true, "skip_deletions": true })
    );
    assert_eq!(set(&["--skip-ci", "false"])["skip_ci"], false);
    assert_eq!(set(&["--skip-deletions", "false"])["skip_deletions"], false);
    assert_eq!(set(&["--skip-deletions"])["skip_deletions"], true);
    assert_eq!(
        set(&["--no-filters", "--tag", "v*"]),
        json!({ "branches": [], "tags": ["v*"], "refs": [], "paths": [], "skip_ci": false, "skip_deletions": false })
    );
}
