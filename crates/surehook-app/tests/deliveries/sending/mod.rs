//! Delivery to receivers as they really behave: busy, slow, or loose with HTTP.

mod conflicts;
mod connections;
mod event_headers;
mod on_call;
mod pagerduty;
mod requests;
mod resume;
mod retries;

use serde_json::{Value, json};
use surehook_test_app::TestApp;
use uuid::Uuid;

/// The longest delay between attempts, for an endpoint whose retries a test waits for.
const FAST_RETRY_MS: i32 = 50;

fn fast_retries() -> Value {
    json!({ "retry_max_delay_ms": FAST_RETRY_MS })
}

/// Adds an endpoint that receives only the events enqueued for its name.
async fn add(app: &TestApp, name: &str, url: &str, mut options: Value) {
    options["aggregate_id"] = json!(name);
    app.add_endpoint(name, url, options).await;
}

async fn enqueue(app: &TestApp, endpoint: &str, body: &str) {
    let sql = "SELECT outbox_enqueue('Happened', $1, $2::bytea)";
    app.sql.execute(sql, &[&endpoint, &body.as_bytes()]).await.unwrap();
}

/// Waits for at least `count` attempts at an endpoint and returns one column of all of them, in order.
async fn attempts(app: &TestApp, endpoint: &str, column: &str, count: usize) -> Vec<String> {
    let from = format!(
        "FROM outbox_attempts AS a JOIN outbox_lanes USING (lane_id) JOIN endpoints USING (endpoint_id) WHERE name = '{endpoint}'"
    );
    app.until(&format!("(SELECT count(*) {from}) >= {count}")).await;
    let sql = format!("SELECT coalesce(a.{column}::text, '') {from} ORDER BY a.lane_id, a.seq, a.attempt");
    app.sql.query(&sql, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

/// Waits for an endpoint's attempt with this number, counted from 1, and returns its delivery.
async fn delivery_of_attempt(app: &TestApp, endpoint: &str, number: usize) -> Uuid {
    attempts(app, endpoint, "delivery_id", number).await[number - 1].parse().unwrap()
}

/// The outcomes of an endpoint's attempts once nothing is pending.
async fn outcomes(app: &TestApp, endpoint: &str) -> Vec<String> {
    app.drained().await;
    attempts(app, endpoint, "outcome", 1).await
}
