//! Queries on the sender's and the receiver's databases.
#![expect(clippy::disallowed_methods, reason = "the drill's SQL module")]

use std::collections::HashSet;

use anyhow::Context as _;
use surehook_testkit::ledger;
use surehook_testkit::postgres::Client;

use crate::drops::Push;
use crate::records::{Arrival, Delivery, RecordedEvent, Status};

/// Requests as the sender has recorded them.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Attempts {
    /// All of them.
    pub requests: i64,
    /// Those that did not deliver.
    pub failed: i64,
    /// Those that got a 409.
    pub known: i64,
}

impl Attempts {
    /// The percentage of failed requests.
    pub fn failed_percent(&self) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "there are not that many")]
        if self.requests == 0 { 0.0 } else { 100.0 * self.failed as f64 / self.requests as f64 }
    }
}

/// The sender's progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SenderStatus {
    /// Events.
    pub events: i64,
    /// Deliveries that have not ended.
    pub pending: i64,
}

/// Makes an empty database.
pub async fn create_database(admin: &Client, name: &str) -> anyhow::Result<()> {
    let create = format!("CREATE DATABASE {name} TEMPLATE template0 ENCODING 'UTF8'");
    admin.batch_execute(&create).await.context("cannot create a database")
}

/// The events, by repository and number.
pub async fn events(sender: &Client) -> anyhow::Result<Vec<RecordedEvent>> {
    let sql = "SELECT payload, aggregate_name, encode(sha256(payload), 'hex') FROM outbox_events
                WHERE event_type NOT LIKE 'surehook.%'";
    let rows = sender.query(sql, &[]).await.context("the events cannot be read")?;
    let mut recorded: Vec<RecordedEvent> =
        rows.iter().map(|row| from_payload(row.get(0), row.get(1), row.get(2), 0)).collect();
    recorded.sort_by(|a, b| (&a.repository, a.sequence).cmp(&(&b.repository, b.sequence)));
    Ok(recorded)
}

/// An event by its payload; `sequence` counts where the payload has no number.
pub fn from_payload(payload: &[u8], repository: String, body_hash: String, sequence: i64) -> RecordedEvent {
    let ledger::RefEvent { event_id, name, before, after, sequence: own, epoch } = ledger::RefEvent::parse(payload);
    let sequence = if sequence == 0 { own } else { sequence };
    RecordedEvent { event_id, repository, name, before, after, sequence, epoch, body_hash }
}

/// The deliveries to the native endpoint.
pub async fn deliveries(sender: &Client) -> anyhow::Result<Vec<Delivery>> {
    deliveries_to(sender, "ci").await
}

pub(crate) async fn deliveries_to(sender: &Client, endpoint: &str) -> anyhow::Result<Vec<Delivery>> {
    let sql = "SELECT delivery_id::text, event_id::text, status FROM outbox_status
                WHERE event_type NOT LIKE 'surehook.%' AND endpoint_name = $1";
    let rows = sender.query(sql, &[&endpoint]).await.context("the deliveries cannot be read")?;
    let delivery = |row: &tokio_postgres::Row| {
        let status = match row.get::<_, &str>(2) {
            "published" => Status::Published,
            "pending" => Status::Pending,
            _ => Status::Dead,
        };
        Delivery { delivery_id: row.get(0), event_id: row.get(1), status }
    };
    Ok(rows.iter().map(delivery).collect())
}

/// The delivered pushes, with the state of their builds.
pub(crate) async fn pushes(sender: &Client) -> anyhow::Result<Vec<Push>> {
    let sql = "SELECT s.delivery_id::text, e.aggregate_name, body->>'ref', (body->>'sequence')::bigint,
                      CASE WHEN body->>'after' ~ '[^0]' THEN coalesce(body->'head_commit'->>'id', body->>'after') END,
                      b.state::text, starts_with(body->>'ref', 'refs/heads/') AND body->>'total_commits' = '0'
                 FROM outbox_status AS s JOIN outbox_events AS e ON e.event_id = s.event_id
                 LEFT JOIN expected_builds AS b ON b.event_id = s.event_id
                CROSS JOIN LATERAL (SELECT convert_from(e.payload, 'UTF8')::jsonb AS body) AS parsed
                WHERE s.event_type NOT LIKE 'surehook.%' AND s.endpoint_name = 'ci' AND s.status = 'published'";
    let rows = sender.query(sql, &[]).await.context("the expected builds cannot be read")?;
    let push = |row: &tokio_postgres::Row| Push {
        delivery_id: row.get(0),
        repository: row.get(1),
        name: row.get(2),
        sequence: row.get(3),
        commit: row.get(4),
        state: row.get(5),
        is_empty: row.get(6),
    };
    Ok(rows.iter().map(push).collect())
}

/// Makes PostgreSQL keep every build that is ever missing, because a late status removes a false alarm.
pub(crate) async fn keep_missing_builds(sender: &Client) -> anyhow::Result<()> {
    let sql = "CREATE TABLE drill_missing (delivery_id text);
               CREATE FUNCTION drill_keep() RETURNS trigger LANGUAGE plpgsql
                   AS 'BEGIN INSERT INTO drill_missing VALUES (NEW.delivery_id); RETURN NULL; END';
               CREATE TRIGGER drill_keep AFTER INSERT OR UPDATE ON expected_builds
                   FOR EACH ROW WHEN (NEW.state = 'missing') EXECUTE FUNCTION drill_keep()";
    sender.batch_execute(sql).await.context("cannot add the drill's trigger")
}

/// The deliveries whose build was ever missing, and whether the alert is open now.
pub(crate) async fn missing_builds(sender: &Client) -> anyhow::Result<(HashSet<String>, bool)> {
    let sql = "SELECT ARRAY(SELECT delivery_id FROM drill_missing),
                      EXISTS (SELECT FROM alerts WHERE kind = 'build_missing' AND resolved_at IS NULL)";
    let row = sender.query_one(sql, &[]).await.context("the missing builds cannot be read")?;
    Ok((row.get::<_, Vec<String>>(0).into_iter().collect(), row.get(1)))
}

/// The requests to the native endpoint.
pub async fn attempts(sender: &Client) -> anyhow::Result<Attempts> {
    let sql = "SELECT count(*), count(*) FILTER (WHERE outcome NOT IN ('success', 'conflict')),
                      count(*) FILTER (WHERE status_code = 409) FROM outbox_attempts WHERE outcome <> 'not_sent'
                  AND lane_id IN (SELECT lane_id FROM outbox_lane_keys JOIN endpoints USING (endpoint_id) WHERE name = 'ci')";
    let row = sender.query_one(sql, &[]).await.context("the attempts cannot be read")?;
    Ok(Attempts { requests: row.get(0), failed: row.get(1), known: row.get(2) })
}

/// Events whose deliveries are dead because workers crashed over them, and those that are dead for another reason.
pub async fn dead(sender: &Client) -> anyhow::Result<(HashSet<String>, usize)> {
    let sql = "SELECT event_id::text, reason = 'crashed_worker' FROM outbox_dlq WHERE state = 'dead'";
    let rows = sender.query(sql, &[]).await.context("the dead letters cannot be read")?;
    let crashed: HashSet<String> = rows.iter().filter(|row| row.get(1)).map(|row| row.get(0)).collect();
    let others = rows.iter().filter(|row| !row.get::<_, bool>(1)).count();
    Ok((crashed, others))
}

/// Counts surehook's events and pending deliveries.
pub async fn sender_status(sender: &Client) -> Result<SenderStatus, tokio_postgres::Error> {
    let sql = "SELECT (SELECT count(*) FROM outbox_events WHERE event_type NOT LIKE 'surehook.%'),
                      (SELECT coalesce(sum(last_seq - done_seq), 0)::bigint FROM outbox_lanes WHERE ready_at IS NOT NULL)";
    let row = sender.query_one(sql, &[]).await?;
    Ok(SenderStatus { events: row.get(0), pending: row.get(1) })
}

/// Whether a ref's whole reflog is captured, up to this value.
pub async fn has_event(sender: &Client, name: &str, value: &str, log_bytes: i64) -> bool {
    let sql = "SELECT FROM repository_refs WHERE ref = $1 AND value = decode($2, 'hex') AND log_offset = $3";
    let rows = sender.query(sql, &[&name.as_bytes(), &value, &log_bytes]).await;
    rows.is_ok_and(|rows| !rows.is_empty())
}

/// The webhooks that the receiver accepted.
pub async fn arrivals(receiver: &Client) -> anyhow::Result<Vec<(Arrival, RecordedEvent)>> {
    let sql = "SELECT webhook_id, coalesce(event_id, ''), coalesce(repository, ''), encode(body_hash, 'hex'),
                      state = 'finished', payload, build_id FROM inbox_builds ORDER BY build_id";
    let rows = receiver.query(sql, &[]).await.context("the receiver's table cannot be read")?;
    let arrival = |row: &tokio_postgres::Row| {
        let (repository, body_hash): (String, String) = (row.get(2), row.get(3));
        let event = from_payload(row.get(5), repository.clone(), body_hash.clone(), row.get(6));
        let (webhook_id, event_id) = (row.get(0), row.get(1));
        (Arrival { webhook_id, event_id, repository, body_hash, is_finished: row.get(4) }, event)
    };
    Ok(rows.iter().map(arrival).collect())
}

/// Builds that have ended, and those that have not.
pub async fn builds(receiver: &Client) -> Result<(i64, i64), tokio_postgres::Error> {
    let sql =
        "SELECT count(*) FILTER (WHERE state = 'finished'), count(*) FILTER (WHERE state IN ('queued', 'running'))
                 FROM inbox_builds";
    let row = receiver.query_one(sql, &[]).await?;
    Ok((row.get(0), row.get(1)))
}
