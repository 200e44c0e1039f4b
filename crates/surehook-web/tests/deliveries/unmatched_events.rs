//! The metric of events that matched no endpoint.

use serde_json::json;

use crate::problems::observed_app;

#[tokio::test]
async fn unmatched_events_are_a_counter_by_type() {
    let test = observed_app().await;
    let token = test.token(json!({ "is_admin": true })).await;
    test.execute(r#"SELECT outbox_enqueue(t, 'a', '1') FROM unnest(ARRAY['paid', 'paid', 'a"b']) AS t"#).await;
    let response = test.call(&token, "GET", "/metrics", None).await;
    let page = String::from_utf8_lossy(&response.body);
    let samples: Vec<&str> =
        page.lines().filter_map(|line| line.strip_prefix("surehook_unmatched_events_total")).collect();
    assert_eq!(samples, [r#"{type="a\"b"} 1"#, r#"{type="paid"} 2"#]);
}
