//! `outbox_publish`: what it promises producers, how its events are fanned out, and how workers are woken.

mod backlog;
mod cost;
mod direct_inserts;
mod dropped;
mod fan_out;
mod keys;
mod order;
mod producers;
mod sharing;
mod short_path;
mod wake_up;

use surehook_testkit::postgres::Client;
use surehook_testkit::receiver::Receiver;

use crate::common::Outbox;

async fn outbox_with_receiver() -> (Outbox, Receiver) {
    let (outbox, receiver) = (Outbox::new().await, Receiver::accepting().await);
    outbox.endpoint("ci", &receiver.url("/"), "timeout_ms = 120000").await;
    (outbox, receiver)
}

async fn publish(client: &Client, aggregate_id: &str, json: &str) {
    client.execute("SELECT outbox_publish('Happened', $1, $2::text::jsonb)", &[&aggregate_id, &json]).await.unwrap();
}

/// Opens a connection and runs statements on it, usually leaving a transaction open.
async fn client_after(outbox: &Outbox, sql: &str) -> Client {
    let client = outbox.test_database.client().await;
    client.batch_execute(sql).await.unwrap();
    client
}

/// Waits for this many requests, and returns all bodies so far.
async fn bodies(receiver: &Receiver, count: usize) -> Vec<String> {
    receiver.wait_for(count).await;
    receiver.requests().iter().map(|request| request.text().to_owned()).collect()
}
