//! Reads the view `outbox_status` and the attempts behind it.

use std::collections::HashMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantNames};
use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use crate::model::end_reason::EndReason;
use crate::model::sql_enum::impl_sql_enum;

/// The `status` column of `outbox_status`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, Display, EnumString, IntoStaticStr, VariantNames, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum DeliveryStatus {
    /// Queued, in flight, or waiting for a retry.
    Pending,
    /// It reached the endpoint.
    #[serde(alias = "delivered")]
    Published,
    /// It is a dead letter.
    #[serde(alias = "dead letter", alias = "dead-letter", alias = "dead_letter")]
    Failed,
    /// It was ended without a request, for an [`EndReason`].
    Skipped,
    /// Its endpoint was removed.
    Cancelled,
}
impl_sql_enum!(DeliveryStatus);

/// A row of `outbox_status`. A replayed delivery appears once, at its latest lane position.
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs, reason = "each field is the column of the same name, which the view comments")]
pub struct Delivery {
    pub delivery_id: Uuid,
    pub event_id: Uuid,
    pub aggregate_id: String,
    pub aggregate_name: Option<String>,
    pub event_type: Option<String>,
    pub webhook_name: String,
    pub endpoint_id: Uuid,
    pub endpoint_name: String,
    pub webhook_url: String,
    pub status: DeliveryStatus,
    /// Why it was skipped. Set exactly if that is its status.
    pub end_reason: Option<EndReason>,
    pub attempts: i32,
    pub last_error: Option<String>,
    pub created_at: Timestamp,
    pub published_at: Option<Timestamp>,
    /// When the next attempt is due. Set only for the head of a lane that is neither leased nor blocked.
    pub next_attempt_at: Option<Timestamp>,
    pub is_head: bool,
    /// Whether it is sent again. The first release of a withheld delivery is no replay.
    pub replay: bool,
    pub lane_id: i64,
    pub seq: i64,
}

impl Delivery {
    /// Whether it was skipped because of its endpoint's `send`.
    pub fn is_withheld(&self) -> bool {
        self.end_reason.is_some_and(EndReason::is_withheld)
    }
}

/// A row of `outbox_attempts`: a request, or the decision that ended a delivery without one.
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs, reason = "each field is the column of the same name, which the schema comments")]
pub struct Attempt {
    pub attempt: i32,
    pub outcome: String,
    pub ends: Option<String>,
    /// Why the delivery was skipped, if this row records that.
    pub end_reason: Option<EndReason>,
    pub status_code: Option<i32>,
    pub error: Option<String>,
    /// The stored part of the response body, decoded as UTF-8.
    pub response_body: Option<String>,
    pub started_at: Timestamp,
    pub duration_ms: i32,
    pub worker: Option<Uuid>,
    pub lane_id: i64,
    pub seq: i64,
}

impl Attempt {
    /// Whether this attempt delivered its webhook.
    pub fn has_delivered(&self) -> bool {
        self.ends.as_deref() == Some(DeliveryStatus::Published.as_str())
    }
}

/// Selects deliveries. All conditions that are set must match.
#[derive(Clone, Debug, Default)]
pub struct DeliveryFilter {
    /// In this state.
    pub status: Option<DeliveryStatus>,
    /// To this endpoint.
    pub endpoint_id: Option<Uuid>,
    /// Of this aggregate.
    pub aggregate_id: Option<String>,
    /// Of one of these events.
    pub event_ids: Option<Vec<Uuid>>,
    /// Enqueued at or after this time.
    pub since: Option<Timestamp>,
    /// Maximum number of rows, capped at [`LIMIT_MAX`](super::LIMIT_MAX).
    pub limit: i64,
}

/// The columns of a [`Delivery`], from the row `s` of `outbox_status`.
///
/// The view's `replay` is set whenever a delivery has been queued again, also if it was only withheld before. Each
/// `OFFSET 0` reads attempts by their position, and not through the index of all skips.
pub const COLUMNS: &str = "
    s.delivery_id, s.event_id, s.aggregate_id, s.aggregate_name, s.event_type, s.webhook_name, s.endpoint_id,
    s.endpoint_name, s.webhook_url, s.status, s.attempts, s.last_error, s.created_at, s.published_at,
    nullif(s.next_attempt_at, 'infinity') AS next_attempt_at, s.is_head, s.lane_id, s.seq,
    s.replay AND (EXISTS (SELECT FROM outbox_dlq WHERE delivery_id = s.delivery_id AND replays > 0)
                  OR (SELECT bool_and(outbox_is_withheld(a.ends, a.cause_code, a.worker))
                        FROM outbox_deliveries AS earlier,
                             LATERAL (SELECT ends, cause_code, worker FROM outbox_attempts
                                       WHERE lane_id = earlier.lane_id AND seq = earlier.seq OFFSET 0) AS a
                       WHERE earlier.delivery_id = s.delivery_id AND earlier.seq <> s.seq) IS NOT TRUE) AS replay,
    CASE WHEN s.status = 'skipped' THEN
        (SELECT outbox_end_reason(ends, cause_code, worker, error)
           FROM (SELECT ends, cause_code, worker, error FROM outbox_attempts
                  WHERE lane_id = s.lane_id AND seq = s.seq OFFSET 0) AS of_delivery
          WHERE ends = 'skipped' LIMIT 1) END AS end_reason";

/// The columns that `s` must have for [`COLUMNS`], if it is a subquery of `outbox_status`.
pub const VIEW_COLUMNS: &str = "
    delivery_id, event_id, aggregate_id, aggregate_name, event_type, webhook_name, endpoint_id, endpoint_name,
    webhook_url, status, attempts, last_error, created_at, published_at, next_attempt_at, is_head, replay, lane_id,
    seq";

/// The columns of an [`Attempt`] other than `response_body`, from the row `a` of `outbox_attempts`.
pub const ATTEMPT_COLUMNS: &str = "
    a.attempt, a.outcome, a.ends, a.status_code, a.error, a.started_at, a.duration_ms, a.worker, a.lane_id, a.seq,
    outbox_end_reason(a.ends, a.cause_code, a.worker, a.error) AS end_reason";

/// Returns a delivery, or `None` if the id is unknown or expired.
pub async fn show_delivery(database: &Database, delivery_id: Uuid) -> Result<Option<Delivery>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        FIND_DELIVERY = "
        SELECT {COLUMNS} FROM outbox_status AS s WHERE s.delivery_id = $1
         ORDER BY s.created_at DESC, s.seq DESC LIMIT 1",
        COLUMNS
    );
    session.fetch_optional(&FIND_DELIVERY, &[&delivery_id]).await?.as_ref().map(from_row).transpose()
}

/// Returns a delivery's latest 1,000 attempts, including those of replays, oldest first.
pub async fn attempts(database: &Database, delivery_id: Uuid) -> Result<Vec<Attempt>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        LIST_ATTEMPTS = "
        SELECT {ATTEMPT_COLUMNS}, a.response_body
          FROM (SELECT {ATTEMPT_COLUMNS}, a.cause_code, a.response_body, a.created_at
                  FROM outbox_deliveries AS entry
                  JOIN outbox_attempts AS a ON a.lane_id = entry.lane_id AND a.seq = entry.seq
                 WHERE entry.delivery_id = $1
                 ORDER BY a.created_at DESC, a.seq DESC, a.attempt DESC LIMIT 1000) AS a
         ORDER BY created_at, seq, attempt",
        ATTEMPT_COLUMNS
    );
    let rows = session.fetch_all(&LIST_ATTEMPTS, &[&delivery_id]).await?;
    rows.iter().map(attempt_from_row).collect()
}

/// The stored response headers of a delivery's latest 1,000 attempts, by `seq` and `started_at`.
pub async fn response_headers(
    database: &Database,
    delivery_id: Uuid,
) -> Result<HashMap<(i64, Timestamp), Vec<(String, String)>>, DatabaseError> {
    statement!(
        READ_RESPONSE_HEADERS = "
        SELECT a.seq, a.started_at, a.response_headers
          FROM outbox_deliveries AS d JOIN outbox_attempts AS a ON a.lane_id = d.lane_id AND a.seq = d.seq
         WHERE d.delivery_id = $1 AND a.response_headers IS NOT NULL ORDER BY a.created_at DESC LIMIT 1000"
    );
    let read = |row: &Row| {
        let text = String::from_utf8_lossy(row.try_get("response_headers")?);
        let headers = text.lines().filter_map(|line| line.split_once(": "));
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Ok(((row.try_get("seq")?, row.try_get("started_at")?), headers))
    };
    database.session().await?.fetch_all(&READ_RESPONSE_HEADERS, &[&delivery_id]).await?.iter().map(read).collect()
}

/// Reads a row that has [`ATTEMPT_COLUMNS`] and `response_body`.
pub fn attempt_from_row(row: &Row) -> Result<Attempt, DatabaseError> {
    let body: Option<Vec<u8>> = row.try_get("response_body")?;
    Ok(read_row!(row => Attempt {
        attempt, outcome, ends, end_reason, status_code, error, started_at, duration_ms, worker, lane_id, seq;
        response_body: body.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
    }))
}

/// Reads a row that has [`COLUMNS`].
pub fn from_row(row: &Row) -> Result<Delivery, DatabaseError> {
    Ok(read_row!(row => Delivery {
        delivery_id, event_id, aggregate_id, aggregate_name, event_type, webhook_name, endpoint_id, endpoint_name,
        webhook_url, status, attempts, last_error, created_at, published_at, next_attempt_at, is_head, replay, lane_id,
        seq, end_reason,
    }))
}
