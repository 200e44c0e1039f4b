//! Ref and path filters, and how they are explained.

use serde_json::json;
use surehook_app::alerts::doctor;
use surehook_app::endpoints;
use surehook_app::pushes::events;
use surehook_test_app::view;

use super::Site;
use crate::operations::{HOUR_AGO, show_endpoint};

#[tokio::test]
async fn ref_filters_pass_only_the_refs_that_they_select() {
    let cases = [
        (json!({ "branches": ["main"] }), "heads/main"),
        (json!({ "branches": ["refs/heads/main"], "tags": ["v*"] }), "heads/main tags/v1"),
        (json!({ "tags": ["*"] }), "tags/main tags/v1"),
        (json!({ "branches": ["release/*"] }), "heads/release/1 heads/release/1-rc/x"),
        (json!({ "branches": ["!*-rc/*", "{main,release/**}"] }), "heads/main heads/release/1"),
        (json!({ "branches": ["!release/*"], "tags": ["v?"] }), "heads/main heads/main2 tags/v1"),
        (json!({ "refs": ["!refs/pull/*", "!refs/heads"] }), "tags/main tags/v1"),
        (json!({ "format": "github", "branches": ["!*"] }), "tags/main tags/v1"),
        (json!({ "format": "gitea", "refs": ["refs/pull/*/head"] }), "pull/1/head"),
    ];
    let site = Site::new().await;
    for (number, (options, _)) in cases.iter().enumerate() {
        site.add(&number.to_string(), options.clone()).await;
    }
    let work = site.checkout().await;
    work.commit("a", "").await;
    let refs = "heads/main heads/main2 heads/release/1 heads/release/1-rc/x tags/main tags/v1 pull/1/head";
    for name in refs.split(' ') {
        site.push(&work, &format!("HEAD:refs/{name}")).await;
    }
    site.settled(7).await;

    for (number, (options, expected)) in cases.iter().enumerate() {
        assert_eq!(site.field(&number.to_string(), "ref").join(" ").replace("refs/", ""), *expected, "{options}");
    }
}

#[tokio::test]
async fn a_push_leaves_the_largest_filters_to_the_job_service_and_loses_no_webhook() {
    let site = Site::new().await;
    let mut branches = Vec::from_iter((1..256).map(|number| format!("{number:x<1000}")));
    branches.push("main".into());
    for number in 0..5 {
        site.add(&format!("large-{number}"), json!({ "branches": ["unused"] })).await;
    }
    // Saving a filter checks each of its patterns for mistakes, which takes much longer.
    let enlarge = "UPDATE endpoints SET routing = jsonb_set(routing, '{filter,branches}', to_jsonb($1::text[]))";
    site.app.sql.execute(enlarge, &[&branches]).await.unwrap();
    site.add("small", json!({ "branches": ["main"] })).await;
    let work = site.checkout().await;
    let first = site.push_file(&work, "a").await;
    site.push(&work, "HEAD:refs/heads/other").await;
    let second = site.push_file(&work, "b").await;

    let held = "SELECT count(*) FROM outbox_lanes JOIN endpoints USING (endpoint_id) WHERE held_since IS NOT NULL";
    assert!(site.app.count(held).await >= 1, "only four of the large filters fit in a mebibyte");
    assert_eq!(site.app.count(&format!("{held} AND name = 'small'")).await, 0);
    site.settled(3).await;
    for name in (0..5).map(|number| format!("large-{number}")).chain(["small".into()]) {
        assert_eq!(site.field(&name, "after"), [&*first, &*second], "{name}");
    }
}

#[tokio::test]
async fn path_filters_consider_every_commit_of_a_push() {
    let site = Site::new().await;
    site.add("source", json!({ "paths": ["./src/", "!*.md"] })).await;
    site.add("not-docs", json!({ "paths": ["!docs/**"], "format": "gitlab" })).await;
    let work = site.checkout().await;
    site.push_file(&work, "docs/a").await;
    let readme = site.push_file(&work, "src/README.md").await;
    let sibling = site.push_file(&work, "src2/a").await;
    work.commit("src/deep/größe.rs", "").await;
    let mixed = site.push_file(&work, "docs/b").await;
    work.ok(["mv", "src/deep/größe.rs", "docs/c"]).await;
    let moved = site.push_message(&work, "Move").await;
    site.settled(5).await;

    assert_eq!(site.field("source", "after"), [&*mixed, &*moved]);
    assert_eq!(site.field("not-docs", "after"), [readme, sibling, mixed, moved]);
}

#[tokio::test]
async fn a_path_filter_passes_a_change_of_the_submodule_or_link_that_contains_its_paths() {
    let site = Site::new().await;
    site.add("literal", json!({ "paths": ["{vendor/lib/src,config/app.toml}"] })).await;
    site.add("wildcard", json!({ "paths": ["vendor/*/src/**"] })).await;
    let work = site.checkout().await;
    let base = site.push_file(&work, "vendor/README.md").await;
    work.ok(["update-index", "--add", "--cacheinfo", &format!("160000,{base},vendor/lib")]).await;
    let submodule = site.push_message(&work, "Add a submodule").await;
    std::os::unix::fs::symlink("vendor", work.path().join("config")).unwrap();
    work.ok(["add", "config"]).await;
    let link = site.push_message(&work, "Add a link").await;
    site.settled(3).await;

    assert_eq!(site.field("literal", "after"), [&*submodule, &*link]);
    assert_eq!(site.field("wildcard", "after"), [submodule]);
}

#[tokio::test]
async fn patterns_of_another_dialect_are_saved_with_a_suggestion() {
    let site = Site::new().await;
    let warnings =
        site.add("ci", json!({ "branches": ["v[0-9]+.x"], "paths": ["!.github/**", ".github/ci.yml"] })).await;
    for warning in ["Did you mean --branch 'v[0-9]*.x'?", "--path '.github/ci.yml' never selects anything"] {
        assert!(warnings.contains(warning), "{warnings}");
    }
    let shown = show_endpoint(&site.app, "ci").await;
    assert!(shown["warnings"].to_string().contains("v[0-9]+.x"), "{shown}");

    let cases = [
        ("paths", ":!docs", "--path '!docs'"),
        ("paths", ":(exclude)site", "--path '!site'"),
        ("paths", ":(glob)src/**", "--path 'src/**'"),
        ("paths", "!(docs)/**", "--path '!docs/**'"),
        ("paths", "lib/!(test)/**", "--path 'lib/*/**' --path '!lib/test/**'"),
        ("paths", "src/.*", "--path 'src/*'"),
        ("tags", "v.*", "--tag 'v*'"),
        ("tags", "heads/dev", "--branch 'dev'"),
        ("branches", "hotfix.*", "--branch 'hotfix*'"),
        ("branches", "releases?/*", "--branch 'release{,s}/*'"),
        ("branches", "remotes/origin/main", "--branch 'main'"),
        ("branches", "tags/r*", "--tag 'r*'"),
        ("branches", "v([0-9]+).x", "--branch 'v[0-9]*.x'"),
    ];
    let mut filter = json!({ "branches": [], "tags": [], "paths": [] });
    for (list, pattern, _) in cases {
        filter[list].as_array_mut().unwrap().push(json!(pattern));
    }
    let warnings = site.add("dialects", filter).await;
    for (_, pattern, suggestion) in cases {
        assert!(warnings.contains(&format!("Did you mean {suggestion}?")), "{pattern}: {warnings}");
    }
    let globs = json!({
        "tags": ["v1.*", "*-next.*", "nightly.*"],
        "branches": ["v?/*", "upstream/main"],
        "refs": ["*/main"],
        "paths": ["*.md", "README.*", ".github/**", "**/.*", "!app/(shop)/**"],
    });
    let warnings = site.add("globs", globs).await;
    assert!(!warnings.contains("Did you mean"), "{warnings}");
}

#[tokio::test]
async fn a_pattern_of_another_dialect_is_reported_unless_it_matches_pushes() {
    let site = Site::new().await;
    for name in ["tags", "paths", "mixed"] {
        site.add(name, json!({})).await;
    }
    site.add("literal", json!({ "branches": ["origin/*"], "paths": ["src/.*"] })).await;
    let work = site.checkout().await;
    site.push_file(&work, "src/.env").await;
    site.push(&work, "HEAD:refs/heads/origin/dev").await;
    work.commit("src/.rc", "").await;
    site.push(&work, "HEAD:refs/heads/origin/dev").await;
    site.settled(3).await;
    site.set("tags", json!({ "tags": ["[0-9]+.[0-9]+.[0-9]+", "v1..2"] })).await;
    site.set("paths", json!({ "paths": [":!docs"] })).await;
    site.set("mixed", json!({ "tags": ["v.*"], "branches": ["main"] })).await;
    site.set("literal", json!({ "max_attempts": 7 })).await;

    let doctor = view(doctor::check(&site.app.app).await).to_string();
    let reported =
        ["tags", "paths", "mixed", "literal"].map(|name| doctor.contains(&format!("the filter of endpoint {name} ")));
    assert_eq!(reported, [true, true, false, false], "{doctor}");
}

#[tokio::test]
async fn a_path_filter_passes_pushes_whose_changes_are_not_fully_listed() {
    let site = Site::new().await;
    site.add("ci", json!({ "paths": ["src"] })).await;
    let work = site.checkout().await;
    let base = site.push_file(&work, "docs/a").await;
    let source = site.push_file(&work, "src/a").await;
    // This merge removes src/a from the branch, but lists no file against its first parent.
    work.ok(["reset", "--hard", &base]).await;
    work.commit("docs/b", "").await;
    work.ok(["merge", "--strategy", "ours", "--no-edit", &source]).await;
    let merged = site.push_file(&work, "docs/c").await;
    work.ok(["reset", "--hard", &base]).await;
    let forced = work.commit("docs/d", "").await;
    for refspec in ["+main", "main:refs/tags/v1", "main:topic", ":topic"] {
        site.push(&work, refspec).await;
    }
    let truncated = site.push_too_many_files(&work).await;
    site.settled(8).await;

    assert_eq!(site.field("ci", "after"), [&*source, &merged, &forced, &forced, &forced, &"0".repeat(40), &truncated]);
}

#[tokio::test]
async fn event_show_gives_the_reason_that_applied_at_the_time() {
    let site = Site::new().await;
    site.add("all", json!({})).await;
    site.add("branch", json!({ "branches": ["release"] })).await;
    site.add("deletions", json!({ "format": "gitea", "event_types": ["delete"] })).await;
    site.add("path", json!({ "paths": ["src"] })).await;
    site.add("scope", json!({ "repository": "other/*" })).await;
    site.add("pager", json!({ "alerts": true })).await;
    site.push_file(&site.checkout().await, "a").await;
    site.settled(1).await;
    site.add("late", json!({})).await;
    site.set("branch", json!({ "clear_filters": true })).await;

    let event_id = site.field("all", "event_id")[0].parse().unwrap();
    let shown = view(events::show(&site.app.app, event_id).await.unwrap());
    let outcome =
        |name: &str| shown["endpoints"].as_array().unwrap().iter().find(|found| found["name"] == name).unwrap();
    assert_eq!(outcome("all")["deliveries"][0]["status"], "published", "{shown}");
    for (name, expected) in [
        ("branch", "does not match the filter --branch 'release'"),
        ("deletions", "event type create or push"),
        ("path", "no changed file"),
        ("scope", "outside the endpoint's scope"),
        ("pager", "event type RepositoryPushed"),
        ("late", "added after the event"),
    ] {
        assert!(outcome(name)["reason"].as_str().unwrap().contains(expected), "{name}: {shown}");
    }
    assert_eq!(shown["endpoints"][0]["deliveries"][0]["delivery_id"], site.header("all", "webhook-id")[0]);
}

#[tokio::test]
async fn an_unreadable_filter_passes_nothing_until_it_is_repaired() {
    let site = Site::new().await;
    let cases = [
        ("mistyped", json!({}), r#"{"filter": {"branches": "main"}}"#),
        ("misspelled", json!({}), r#"{"filter": {"branch": ["main"]}}"#),
        ("misplaced", json!({}), r#"{"branches": ["main"]}"#),
        ("github", json!({ "format": "github" }), r#"{"filter": {"branches": ["["]}}"#),
        ("template", json!({ "body_template": r#"{"ref": {{ ref }}, "kept": "yes"}"# }), r#"{"filter": 1}"#),
    ];
    for (name, mut options, damage) in cases.clone() {
        options["branches"] = json!(["main"]);
        site.add(name, options).await;
        let sql = "UPDATE endpoints SET routing = (routing - 'filter') || $2::text::jsonb WHERE name = $1";
        site.app.sql.execute(sql, &[&name, &damage]).await.unwrap();
    }
    let work = site.checkout().await;
    site.push_file(&work, "a").await;
    site.push(&work, "main:refs/pull/1/head").await;
    site.settled(2).await;
    assert_eq!(site.receiver.requests().len(), 0);
    let listed = view(endpoints::list_matching(&site.app.app, Default::default()).await.unwrap());
    assert!(listed.as_array().unwrap().iter().all(|endpoint| endpoint["health"] == "failing"), "{listed}");
    assert!(is_reported(&site).await);

    for (name, ..) in cases {
        assert!(site.set(name, json!({ "max_attempts": 3 })).await.contains("receives no pushes"), "{name}");
        assert!(site.try_set(name, json!({ "paths": ["a"] })).await.unwrap_err().contains("--no-filters"), "{name}");
        assert!(site.set(name, json!({ "branches": ["main"] })).await.contains("endpoint backfill"), "{name}");
        site.app.backfill(name, json!({ "since": HOUR_AGO })).await;
        site.settled(2).await;
        assert_eq!(site.field(name, "ref"), ["refs/heads/main"], "{name}");
    }
    assert_eq!(site.field("template", "kept"), ["yes"]);
    assert!(!is_reported(&site).await);
}

/// Whether `doctor` finds an endpoint with invalid settings.
async fn is_reported(site: &Site) -> bool {
    let report = view(doctor::check(&site.app.app).await);
    report["findings"].as_array().unwrap().iter().any(|finding| finding["kind"] == "endpoint_invalid")
}

#[tokio::test]
async fn skip_deletions_drops_every_webhook_of_a_deletion_in_every_format() {
    let site = Site::new().await;
    let all = json!(["push", "create", "delete"]);
    let cases = [
        (json!({ "format": "native" }), 2),
        (json!({ "format": "github", "event_types": all }), 4),
        (json!({ "format": "gitea", "event_types": all }), 4),
        (json!({ "format": "gitlab" }), 2),
        (json!({ "format": "slack" }), 2),
        (json!({ "format": "template", "body_template": "{}" }), 2),
    ];
    for (number, (options, _)) in cases.iter().enumerate() {
        let mut options = options.clone();
        options["skip_deletions"] = true.into();
        site.add(&number.to_string(), options).await;
    }
    let work = site.checkout().await;
    work.commit("a", "").await;
    for refspec in ["HEAD:refs/heads/topic", "HEAD:refs/tags/v1", ":refs/heads/topic", ":refs/tags/v1"] {
        site.push(&work, refspec).await;
    }
    site.settled(4).await;
    for (number, (options, webhooks)) in cases.iter().enumerate() {
        assert_eq!(site.requests(&number.to_string()).len(), *webhooks, "{options}");
    }
    assert_eq!(show_endpoint(&site.app, "0").await["filter_options"], json!(["--skip-deletions"]));
    let explained = "SELECT count(*) FROM outbox_events WHERE routes::text LIKE '%was deleted%--skip-deletions%'";
    assert_eq!(site.app.count(explained).await, 2);

    site.add("late", json!({ "skip_deletions": true })).await;
    site.set("0", json!({ "skip_deletions": false })).await;
    for name in ["late", "0"] {
        site.app.backfill(name, json!({ "since": HOUR_AGO })).await;
    }
    site.settled(4).await;
    let deleted = |name: &str| Vec::from_iter(site.bodies(name).iter().map(|body| body["deleted"] == true));
    assert_eq!(deleted("late"), [false, false]);
    assert_eq!(deleted("0"), [false, false, true, true]);
}
