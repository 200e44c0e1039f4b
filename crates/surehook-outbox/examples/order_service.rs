//! An order and its event commit together or not at all. Places three orders, one of which fails, and delivers two webhooks.
//!
//! Run `cargo run --example order_service -- DATABASE_URL WEBHOOK_URL` with an empty database and any HTTP server.
#![expect(clippy::disallowed_methods, reason = "an example has no store module of its own")]

use std::error::Error;
use std::time::Duration;

use serde_json::json;
use surehook_outbox::{Event, Outbox};

const CREATE_ORDERS: &str =
    "CREATE TABLE IF NOT EXISTS orders (number bigint PRIMARY KEY, euros bigint NOT NULL CHECK (euros > 0))";

/// If the insert fails, the event that was already published is rolled back too.
async fn place_order(outbox: &Outbox, number: i64, euros: i64) -> Result<(), Box<dyn Error>> {
    let mut connection = outbox.database().session().await?;
    let transaction = connection.transaction().await?;
    let event = Event::new("OrderPlaced", format!("order-{number}"), json!({ "order": number, "euros": euros }))?;
    outbox.publish(&transaction, &event).await?;
    transaction.execute("INSERT INTO orders (number, euros) VALUES ($1, $2)", &[&number, &euros]).await?;
    Ok(transaction.commit().await?)
}

/// Returns the number of orders placed.
pub(crate) async fn run(database_url: &str, webhook_url: &str) -> Result<usize, Box<dyn Error>> {
    let outbox = Outbox::connect(database_url).await?;
    outbox.migrate().await?;
    outbox.database().session().await?.batch_execute(CREATE_ORDERS).await?;
    outbox.endpoint("accounting", webhook_url).allow_private(true).save().await?;
    let worker = outbox.worker().start().await?;

    let mut placed = 0;
    for (number, euros) in [(1, 20), (2, 0), (3, 30)] {
        match place_order(&outbox, number, euros).await {
            Ok(()) => placed += 1,
            Err(error) => println!("Order {number} failed, so it sends no webhook: {error}"),
        }
    }
    println!("Placed {placed} orders. Waiting for their webhooks.");
    while outbox.pending().await? > 0 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    worker.stop().await;
    outbox.close().await;
    Ok(placed)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(database_url), Some(webhook_url)) = (arguments.next(), arguments.next()) else {
        return Err("usage: order_service DATABASE_URL WEBHOOK_URL".into());
    };
    run(&database_url, &webhook_url).await?;
    Ok(())
}
