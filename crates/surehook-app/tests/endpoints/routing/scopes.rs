//! Endpoints with several scopes and globs.

use serde_json::json;
use surehook_app::pushes::events;
use surehook_app::repositories::lifecycle::{self, DeleteRepository};
use surehook_test_app::view;

use super::{REPOSITORY, Site};
use crate::operations::{HOUR_AGO, set_endpoint, show_endpoint, warnings};

const SCOPES: [&str; 4] = ["team/svc-*", "web/*", REPOSITORY, "*/app"];

#[tokio::test]
async fn only_ten_globs_without_a_match_are_reported_for_an_endpoint() {
    let site = Site::new().await;
    let mut scopes = Vec::from_iter((0..30).map(|number| format!("group-{number}/*")));
    scopes.push(REPOSITORY.into());
    let warnings = site.add("ci", json!({ "repositories": scopes })).await;
    assert_eq!(warnings.matches("there is no repository in group-").count(), 10, "{warnings}");
}

#[tokio::test]
async fn pushes_published_events_and_backfills_follow_the_same_scopes() {
    let site = Site::new().await;
    let warning = site.add("ci", json!({ "repositories": SCOPES })).await;
    assert!(warning.contains("a scope of endpoint ci matches nothing: there is no repository in web/*"), "{warning}");
    site.add("github", json!({ "repositories": SCOPES, "format": "github", "event_types": ["push"] })).await;
    site.add("other", json!({ "repositories": ["team/svc-*", "web/*"] })).await;
    let shown = show_endpoint(&site.app, "ci").await;
    assert_eq!(shown["repositories"], json!(["team/svc-*", "web/*", REPOSITORY, "*/app"]));
    assert_eq!((&shown["aggregate_id"], &shown["aggregate_group"]), (&json!(null), &json!("(multiple)")));
    assert_eq!(shown["scope_warning"], json!(null));

    let commit = site.push_file(&site.checkout().await, "file").await;
    let publish = "SELECT outbox_publish('Happened', name, jsonb_build_object('after', name))
                     FROM unnest('{team/svc-a, web/sub/app, team/lib, website/a}'::text[]) AS name";
    site.app.execute(publish).await;
    site.settled(5).await;
    site.add("late", json!({ "repositories": SCOPES, "event_types": ["*"], "backfill_since": HOUR_AGO })).await;
    site.settled(5).await;
    let mut expected = [commit.as_str(), "team/svc-a", "web/sub/app"];
    expected.sort_unstable();
    for name in ["ci", "late"] {
        let mut received = site.field(name, "after");
        received.sort();
        assert_eq!(received, expected, "{name}");
    }
    assert_eq!(site.field("github", "after"), [commit.as_str()]);
    assert_eq!(site.requests("other").len(), 2);
    let event_id = site.bodies("ci").iter().find_map(|body| body["event_id"].as_str()).unwrap().parse().unwrap();
    let event = view(events::show(&site.app.app, event_id).await.unwrap()).to_string();
    assert_eq!(event.matches("outside the endpoint's scope").count(), 1, "{event}");
}

#[tokio::test]
async fn a_name_follows_its_repository_and_a_glob_does_not() {
    let site = Site::new().await;
    let app = &site.app;
    app.create_repository("tools/ci").await;
    site.add("named", json!({ "repositories": [REPOSITORY, "team/a*", "tools/ci"] })).await;
    site.add("glob", json!({ "repository": "team/a*" })).await;
    site.add("gains", json!({ "repository": "*/moved" })).await;
    let renamed = view(lifecycle::rename(&app.app, REPOSITORY, "web/moved").await.unwrap());
    let warning = warnings(&renamed).join("\n");
    assert!(warning.contains("endpoint glob covered") && warning.contains("endpoint gains did not"), "{warning}");
    assert!(!warning.contains("endpoint named"), "{warning}");
    assert_eq!(show_endpoint(app, "named").await["repositories"], json!(["web/moved", "team/a*", "tools/ci"]));
    assert_eq!(
        show_endpoint(app, "glob").await["scope_warning"],
        "endpoint glob matches nothing: there is no repository in team/a*"
    );
    let deleted = view(lifecycle::delete(&app.app, "tools/ci", DeleteRepository::default()).await.unwrap());
    let warning = warnings(&deleted).join("\n");
    assert!(
        warning.contains("a scope of endpoint named matches nothing: repository tools/ci was deleted"),
        "{warning}"
    );

    for invalid in
        ["!", "!!team/*", "!missing", "!team/[a", "a/*,b/*", "a/* b/*", "team//a*", "team/[a", "^team/.*", "missing"]
    {
        assert!(site.try_set("named", json!({ "repositories": ["*", invalid] })).await.is_err(), "{invalid}");
    }
    // Neither another setting nor the scope that an older client has read replaces the list.
    site.set("named", json!({ "max_attempts": 2, "repository": "(multiple)/*" })).await;
    assert_eq!(show_endpoint(app, "named").await["repositories"], json!(["web/moved", "team/a*", "tools/ci"]));
    let single = set_endpoint(app, "named", json!({ "repositories": ["web/*", "web/*"] })).await;
    assert_eq!(single["aggregate_group"], "web");
    assert_eq!(single["repositories"], json!(["web/*"]));
}

#[tokio::test]
async fn exclusions_win_for_pushes_published_events_and_backfills() {
    let site = Site::new().await;
    let app = &site.app;
    let scopes = json!(["*", format!("!{REPOSITORY}"), "!web/old-*"]);
    site.add("ci", json!({ "repositories": scopes })).await;
    site.add("all", json!({ "repository": "*" })).await;
    assert_eq!(show_endpoint(app, "ci").await["repositories"], scopes);
    site.push_file(&site.checkout().await, "file").await;
    let publish = "SELECT outbox_publish('Happened', name, jsonb_build_object('after', name))
                     FROM unnest('{web/old-shop, web/OLD-shop}'::text[]) AS name";
    app.execute(publish).await;
    site.settled(3).await;
    site.add("late", json!({ "repositories": scopes, "event_types": ["*"], "backfill_since": HOUR_AGO })).await;
    site.settled(3).await;
    assert_eq!(site.requests("all").len(), 3);
    for name in ["ci", "late"] {
        assert_eq!(site.field(name, "after"), ["web/OLD-shop"], "{name}");
    }

    lifecycle::rename(&app.app, REPOSITORY, "team/moved").await.unwrap();
    assert_eq!(show_endpoint(app, "ci").await["repositories"], json!(["*", "!team/moved", "!web/old-*"]));
    assert!(site.try_set("ci", json!({ "repository": "!team/moved" })).await.is_err());
    for (name, scopes, reason) in [
        ("glob", ["team/*", "!team/m*"], "there is no repository in team/* that it does not exclude"),
        ("named", ["team/moved", "!team/*"], "it also excludes team/moved, and exclusions win"),
    ] {
        site.add(name, json!({ "repositories": scopes, "event_types": ["push"] })).await;
        let shown = show_endpoint(app, name).await;
        assert!(shown["scope_warning"].as_str().unwrap().ends_with(reason), "{shown}");
    }
}

#[tokio::test]
async fn exclusions_agree_with_what_release_0_4_0_writes() {
    let site = Site::new().await;
    let app = &site.app;
    site.add("ci", json!({ "repositories": ["team/*", "!team/old-*"] })).await;
    let matches = async |name: &str| {
        app.count(&format!("SELECT count(*) FROM outbox_scoped_endpoints('id', '{name}')")).await == 1
    };
    assert!(matches("team/new").await && !matches("team/old-a").await);
    // That release replaces the scopes, and leaves the exclusions in their column.
    app.execute(r#"UPDATE endpoints SET scopes = '[{"glob": "t*", "prefix": "t", "regex": "^.*$"}]'"#).await;
    assert!(matches("team/old-a").await);
    assert_eq!(show_endpoint(app, "ci").await["repositories"], json!(["t*"]));

    // A program can have stored a group that starts with the sign of an exclusion.
    app.execute("UPDATE endpoints SET aggregate_group = '!urgent', scopes = NULL").await;
    let shown = show_endpoint(app, "ci").await["repositories"].clone();
    assert_eq!(shown, json!([r"\!urgent/*"]));
    assert_eq!(set_endpoint(app, "ci", json!({ "repositories": shown })).await["aggregate_group"], "!urgent");
    assert!(matches("!urgent/a").await && !matches("team/new").await);
}
