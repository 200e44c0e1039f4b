//! Event types in the native format.

use serde_json::json;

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
