//! A baseline worker: every second it claims ten rows, POSTs them inside the claiming transaction, and commits. For a
//! fair comparison, failed rows back off and go to the end of the queue.

use std::time::Duration;

use surehook_outbox::Endpoint;
use surehook_outbox::http::Sender;
use surehook_outbox::model::delivery::Delivery;
use surehook_outbox::model::retry::AttemptResponse;
use surehook_outbox::model::target::Target;
use surehook_testkit::postgres::{self, Client};
use uuid::Uuid;

use super::{Result, WORKER};

pub(crate) async fn create(client: &Client) -> Result<()> {
    let sql = "CREATE TABLE queue (
                   id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, url text, body text,
                   status text NOT NULL DEFAULT 'pending', attempts integer NOT NULL DEFAULT 0,
                   due_at timestamptz NOT NULL DEFAULT clock_timestamp());
               CREATE INDEX ON queue (due_at) WHERE status = 'pending'";
    Ok(client.batch_execute(sql).await?)
}

pub(crate) async fn enqueue(client: &Client, url: &str, body: &str) -> Result<()> {
    client.execute("INSERT INTO queue (url, body) VALUES ($1, $2)", &[&url, &body]).await?;
    Ok(())
}

/// Works until it is aborted or its process ends.
pub(crate) async fn work(url: &str, deadline: Duration) -> Result<()> {
    let mut client = postgres::connect(&format!("{url} application_name={WORKER}")).await;
    let sender = Sender::new();
    loop {
        let transaction = client.transaction().await?;
        let claim = "SELECT id, url, body FROM queue WHERE status = 'pending' AND due_at <= now()
                      ORDER BY due_at LIMIT 10 FOR UPDATE SKIP LOCKED";
        for row in transaction.query(claim, &[]).await? {
            let target = target(row.get("url"), deadline)?;
            let sent = sender.send(&target, &delivery(), row.get::<_, String>("body").into(), 0).await;
            let record = if matches!(sent.answer, AttemptResponse::Status(200..=299, _)) {
                "UPDATE queue SET status = 'published', attempts = attempts + 1 WHERE id = $1"
            } else {
                "UPDATE queue SET attempts = attempts + 1, status = CASE WHEN attempts < 4 THEN 'pending' ELSE 'failed' END,
                        due_at = clock_timestamp() + 2 ^ attempts * interval '1 second' WHERE id = $1"
            };
            transaction.execute(record, &[&row.get::<_, i64>("id")]).await?;
        }
        transaction.commit().await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Only the URL and the timeout matter here.
fn target(url: String, timeout: Duration) -> Result<Target> {
    let timeout_ms = timeout.as_millis().try_into()?;
    let secret = "secret".into();
    Ok(Target::unstored(Endpoint { url, secret, allow_private: true, timeout_ms, ..Endpoint::default() }))
}

fn delivery() -> Delivery {
    Delivery {
        seq: 1,
        delivery_id: Uuid::nil(),
        event_id: Uuid::nil(),
        event_type: String::new(),
        aggregate_id: String::new(),
        aggregate_name: String::new(),
        webhook_name: String::new(),
        replay: false,
        has_new_id: false,
        event_created_at: jiff::Timestamp::UNIX_EPOCH,
        event_position: 0,
        headers: "{}".into(),
        body: None,
    }
}
