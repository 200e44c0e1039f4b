//! Reads the cost of a query from its plan.

use serde_json::Value;
use tokio_postgres::{Client, SimpleQueryMessage};

/// The top node of an `EXPLAIN` in JSON format, from its second run. The first also reads the catalogs.
pub async fn warm_plan(client: &Client, explain: &str) -> Value {
    client.simple_query(explain).await.unwrap();
    let messages = client.simple_query(explain).await.unwrap();
    let json = messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    serde_json::from_str::<Value>(json.unwrap()).unwrap()[0]["Plan"].take()
}

/// The shared buffers that a node and its children have hit or read.
pub fn buffer_accesses(plan: &Value) -> i64 {
    plan["Shared Hit Blocks"].as_i64().unwrap() + plan["Shared Read Blocks"].as_i64().unwrap()
}
