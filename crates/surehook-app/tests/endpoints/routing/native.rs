//! Event types in the native format, and the facts that it keeps for other formats.

use serde_json::{Value, json};

use super::Site;
use crate::operations::{HOUR_AGO, show_endpoint};

#[tokio::test]
async fn the_event_type_push_matches_pushes_and_events_of_that_name() {
    let site = Site::new().await;
    assert_eq!(site.add("new", json!({ "event_types": ["push"] })).await, "");
    site.add("stored", json!({})).await;
    site.app.execute("UPDATE endpoints SET event_types = '{push}' WHERE name = 'stored'").await;
    let commit = site.push_file(&site.checkout().await, "a").await;
    site.settled(1).await;
    let sql = r#"SELECT outbox_enqueue(type, repository_id::text, '{"after": "custom"}')
                   FROM repositories, unnest('{push,other}'::text[]) AS type"#;
    site.app.execute(sql).await;
    site.add("late", json!({ "event_types": ["push"], "backfill_since": HOUR_AGO })).await;
    site.settled(3).await;

    for name in ["new", "stored", "late"] {
        assert_eq!(site.field(name, "after"), [&commit, "custom"], "{name}");
    }
}

#[tokio::test]
async fn an_event_type_that_matches_nothing_is_reported() {
    let site = Site::new().await;
    assert!(site.add("typo", json!({ "event_types": ["psuh"] })).await.contains(r#""psuh", which matches nothing"#));
    assert!(show_endpoint(&site.app, "typo").await["event_type_warning"].is_string());
    assert_eq!(site.add("orders", json!({ "aggregate_id": "order-1", "event_types": ["OrderPlaced"] })).await, "");
    assert!(site.add("branches", json!({ "format": "gitlab", "event_types": ["push"] })).await.contains("tag_push"));
    for (format, name) in [("github", "merge_request"), ("gitlab", "create")] {
        let error = site
            .try_add("ci", &site.receiver.url("/"), json!({ "format": format, "event_types": [name] }))
            .await
            .unwrap_err();
        assert!(error.contains(name) && error.contains("Choose from: push"), "{error}");
    }
}

#[tokio::test]
async fn the_commits_of_a_merged_branch_were_pushed_before_and_are_not_distinct() {
    let site = Site::new().await;
    site.add("native", json!({})).await;
    site.add("github", json!({ "format": "github" })).await;
    let work = site.checkout().await;
    site.push_file(&work, "a").await;

    // The branch has moved on since the commit that is merged.
    work.ok(["switch", "--quiet", "--create", "topic"]).await;
    let merged = work.commit("b", "b").await;
    work.commit("c", "c").await;
    site.push(&work, "topic").await;
    work.ok(["switch", "--quiet", "main"]).await;
    work.ok(["merge", "--quiet", "--no-ff", "--no-edit", &merged]).await;
    site.push(&work, "main").await;
    work.ok(["branch", "--force", "topic", "main"]).await;
    site.push(&work, "topic").await;
    site.settled(4).await;

    // Each push's commits, and then its head.
    let values = |endpoint: &str, field: &str| {
        let mut bodies = site.bodies(endpoint);
        bodies.sort_by_key(|body| body["ref"].to_string());
        Value::from_iter(bodies.iter().map(|body| {
            let commits = body["commits"].as_array().unwrap().iter().chain([&body["head_commit"]]);
            Value::from_iter(commits.map(|commit| commit[field].clone()))
        }))
    };
    let distinct = json!([[true, true], [false, true, true], [true, true, true], [false, false]]);
    assert_eq!(values("github", "distinct"), distinct);
    let pushed_before = json!([[null, null], [true, null, null], [null, null, null], [true, true]]);
    assert_eq!(values("native", "pushed_before"), pushed_before);
}
