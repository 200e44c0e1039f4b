//! Publishes events in sqlx transactions. A worker in any other process, such as `surehook worker`, delivers them.
//!
//! Run `cargo run --features sqlx --example order_service_sqlx -- DATABASE_URL` with an empty database.

use std::error::Error;

use serde_json::json;
use sqlx::postgres::PgPoolOptions;
use surehook_outbox::{Event, Outbox, publish};
use uuid::Uuid;

async fn place_order(pool: &sqlx::PgPool, number: i64, euros: i64) -> Result<Uuid, Box<dyn Error>> {
    let mut transaction = pool.begin().await?;
    let order = format!("order-{number}");
    let event = Event::new("OrderPlaced", &order, json!({ "order": number, "euros": euros }))?.idempotency_key(order);
    let event_id = publish(&mut transaction, &event).await?;
    sqlx::query("INSERT INTO orders (number, euros) VALUES ($1, $2) ON CONFLICT DO NOTHING")
        .bind(number)
        .bind(euros)
        .execute(&mut *transaction)
        .await?;
    transaction.commit().await?;
    Ok(event_id)
}

/// Returns the id of each successful order's event.
pub(crate) async fn run(database_url: &str) -> Result<Vec<Uuid>, Box<dyn Error>> {
    let outbox = Outbox::connect(database_url).await?;
    outbox.migrate().await?;
    outbox.close().await;

    let pool = PgPoolOptions::new().max_connections(2).connect(database_url).await?;
    sqlx::query(
        "CREATE TABLE IF NOT EXISTS orders (number bigint PRIMARY KEY, euros bigint NOT NULL CHECK (euros > 0))",
    )
    .execute(&pool)
    .await?;
    let mut event_ids = Vec::new();
    // Order 2 is submitted twice, but its idempotency key allows only one event.
    for (number, euros) in [(1, 20), (2, 30), (2, 30)] {
        event_ids.push(place_order(&pool, number, euros).await?);
    }
    if let Err(error) = place_order(&pool, 3, 0).await {
        println!("Order 3 failed, so it sends no webhook: {error}");
    }
    pool.close().await;
    Ok(event_ids)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let database_url = std::env::args().nth(1).ok_or("usage: order_service_sqlx DATABASE_URL")?;
    for event_id in run(&database_url).await? {
        println!("Published {event_id}");
    }
    Ok(())
}
