//! Search, pulling events and the overview, on the history that the list benchmark seeds.

use serde_json::{Value, json};

use crate::support::test_app;

fn sequences(page: &Value) -> Vec<i64> {
    let items = page["items"].as_array().unwrap_or_else(|| panic!("{page}"));
    items.iter().map(|item| item["sequence"].as_i64().unwrap()).collect()
}

#[tokio::test]
async fn a_token_finds_and_pulls_only_its_repositories_events() {
    let app = test_app().await;
    app.execute(&include_str!("../../../../benches/lists.sql").replace(":deliveries", "1200")).await;
    let get = async |token: &str, path: &str| app.call(token, "GET", &format!("/api/v1/{path}"), None).await.json();
    let admin_token = app.token(json!({ "is_admin": true })).await;
    let own_token = app.token(json!({ "read": ["dormant"] })).await;
    let admin = async |path: &str| get(&admin_token, path).await;
    let own = async |path: &str| get(&own_token, path).await;
    assert_eq!(sequences(&own("events?limit=2").await), [60, 59]);
    assert_eq!(sequences(&own("deliveries?limit=3").await), [60, 60, 59]);
    assert_eq!(sequences(&own("events?repository=dormant&from_sequence=9&to_sequence=11").await), [11, 10, 9]);
    let first = own("search?q=main&limit=1").await;
    assert_eq!(
        (&first["items"][0]["subject"], &first["items"][0]["statuses"]["failed"]),
        (&json!("Change 60"), &json!(1))
    );
    assert_eq!(
        sequences(&own(&format!("search?q=main&limit=1&cursor={}", first["next_cursor"].as_str().unwrap())).await),
        [59]
    );
    let other = &admin("deliveries?limit=1").await["items"][0];
    for field in ["commit", "event_id", "delivery_id"] {
        let path = format!("search?q={}", &other[field].as_str().unwrap()[..8]);
        assert_eq!(
            (&admin(&path).await["items"][0]["event_id"], &own(&path).await["items"]),
            (&other["event_id"], &json!([]))
        );
    }

    let expire = "DELETE FROM outbox_events WHERE aggregate_name = 'dormant' AND surehook_push_field(payload, 'sequence') IN ('1', '2', '4', '60')";
    app.sql.batch_execute(expire).await.unwrap();
    let pull = async |query: &str| own(&format!("repositories/dormant/events?{query}")).await;
    let summary = |page: Value| json!([sequences(&page), page["missing"], page["next_after"], page["has_more"]]);
    assert_eq!(
        summary(pull("limit=2").await),
        json!([[3, 5], [{ "first": 1, "last": 2 }, { "first": 4, "last": 4 }], 5, true])
    );
    assert_eq!(summary(pull("after=58").await), json!([[59], [{ "first": 60, "last": 60 }], 60, false]));
    assert_eq!(summary(pull("after=60").await), json!([[], [], 60, false]));
    assert_eq!(pull("after=6").await["items"][0]["payload"]["ref"], "refs/tags/v0.1");
    assert_eq!(pull("after=61").await["status"], 409);
    assert_eq!(pull(&format!("epoch={}", uuid::Uuid::nil())).await["status"], 409);
    assert_eq!(own("repositories/empty/events").await["status"], 404);

    let overview = admin("overview").await;
    assert_eq!(overview["pending"], app.count("SELECT sum(last_seq - done_seq)::bigint FROM outbox_lanes").await);
    assert_eq!(overview["dead_letters"], app.count("SELECT count(*) FROM outbox_dlq").await);
    assert_eq!(overview["endpoints"][0]["health"], "failing");
}
