//! Reads `outbox_dlq`.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantNames};
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

pub use crate::model::retry::DeadLetterReason;
use crate::model::sql_enum::impl_sql_enum;

impl_sql_enum!(DeadLetterReason);

/// The state of a dead letter.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, Display, EnumString, IntoStaticStr, VariantNames, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum DeadLetterState {
    /// It waits for an operator.
    #[serde(alias = "dead letter", alias = "dead-letter", alias = "dead_letter")]
    Dead,
    /// A replay is pending.
    Replaying,
    /// A replay was delivered.
    Delivered,
    /// It was sent again under a new id.
    Replaced,
    /// An operator dismissed it.
    Dismissed,
}
impl_sql_enum!(DeadLetterState);

/// A row of `outbox_dlq`, without the body.
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs, reason = "each field is the column of the same name, which the schema comments")]
pub struct DeadLetter {
    pub delivery_id: Uuid,
    pub endpoint_id: Uuid,
    pub endpoint_name: String,
    pub url: String,
    pub ordering_key: String,
    pub event_id: Uuid,
    pub event_type: String,
    pub aggregate_id: String,
    pub aggregate_name: String,
    pub webhook_name: String,
    pub format: String,
    pub reason: DeadLetterReason,
    pub attempts: i32,
    pub last_status_code: Option<i32>,
    pub last_error: Option<String>,
    pub lane_id: i64,
    pub seq: i64,
    pub event_created_at: Timestamp,
    pub failed_at: Timestamp,
    pub state: DeadLetterState,
    pub replays: i32,
    pub replaced_by: Option<Uuid>,
    pub updated_at: Timestamp,
    /// Size of the stored body, or `None` if it is missing.
    pub body_bytes: Option<i32>,
    /// An operator has skipped it or its replay, and it has not been replayed since.
    pub is_skipped: bool,
}

/// Selects dead letters. All conditions that are set must match.
#[derive(Clone, Debug, Default)]
pub struct DeadLetterFilter {
    /// In this state.
    pub state: Option<DeadLetterState>,
    /// To this endpoint.
    pub endpoint_id: Option<Uuid>,
    /// Of this aggregate.
    pub aggregate_id: Option<String>,
    /// Dead-lettered for this reason.
    pub reason: Option<DeadLetterReason>,
    /// Failed at or after this time.
    pub since: Option<Timestamp>,
    /// Failed before this time.
    pub until: Option<Timestamp>,
    /// Maximum number of rows, capped at [`LIMIT_MAX`](super::LIMIT_MAX).
    pub limit: i64,
}

/// A [`DeadLetterFilter`] that can also name a cause.
#[derive(Clone, Debug)]
pub struct DeadLetterSelection {
    pub(super) filter: DeadLetterFilter,
    state: Option<&'static str>,
    reason: Option<&'static str>,
    cause: Option<String>,
}

impl DeadLetterSelection {
    /// `cause` is a value of `outbox_dlq.cause`, such as `http_500`.
    pub fn new(filter: &DeadLetterFilter, cause: Option<&str>) -> Self {
        Self {
            filter: filter.clone(),
            state: filter.state.map(DeadLetterState::as_str),
            reason: filter.reason.map(DeadLetterReason::as_str),
            cause: cause.map(Into::into),
        }
    }

    /// The parameters of `MATCHES_FILTER`.
    pub(super) fn params(&self) -> [&(dyn ToSql + Sync); 7] {
        let DeadLetterFilter { endpoint_id, aggregate_id, since, until, .. } = &self.filter;
        [&self.state, endpoint_id, aggregate_id, &self.reason, since, until, &self.cause]
    }

    /// The same selection in the state `dead`.
    pub(super) fn unresolved(&self) -> Self {
        Self { state: Some(DeadLetterState::Dead.as_str()), ..self.clone() }
    }
}

/// The columns of a [`DeadLetter`], from `outbox_dlq`.
pub(super) const COLUMNS: &str = "
    delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id, aggregate_name,
    webhook_name, format, reason, attempts, last_status_code, last_error, lane_id, seq, event_created_at, failed_at,
    state, replays, replaced_by, updated_at, octet_length(body) AS body_bytes,
    (replays_at_skip = replays) IS TRUE AS is_skipped";

/// Whether a row of `outbox_dlq` matches the [`DeadLetterSelection`] whose parameters are `$1` to `$7`.
pub(super) const MATCHES_FILTER: &str = "
    ($1::text IS NULL OR state = $1) AND ($2::uuid IS NULL OR endpoint_id = $2)
    AND ($3::text IS NULL OR aggregate_id = $3) AND ($4::text IS NULL OR reason = $4)
    AND ($5::timestamptz IS NULL OR failed_at >= $5) AND ($6::timestamptz IS NULL OR failed_at < $6)
    AND ($7::text IS NULL OR cause = $7)";

/// The number of unresolved dead letters for one endpoint and reason.
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs, reason = "each field is the column of the same name, which the schema comments")]
pub struct DeadLetterCount {
    pub endpoint_id: Uuid,
    pub endpoint_name: String,
    pub reason: DeadLetterReason,
    pub letters: i64,
}

/// Counts the selected dead letters in the state `dead`.
pub async fn count_selected(
    client: &impl Sql,
    selection: &DeadLetterSelection,
) -> Result<Vec<DeadLetterCount>, DatabaseError> {
    statement!(
        COUNT_LETTERS = "
        SELECT endpoint_id, max(endpoint_name) AS endpoint_name, reason, count(*) AS letters FROM outbox_dlq
         WHERE {MATCHES_FILTER}
         GROUP BY endpoint_id, reason ORDER BY endpoint_name, endpoint_id, reason",
        MATCHES_FILTER
    );
    let rows = client.fetch_all(&COUNT_LETTERS, &selection.unresolved().params()).await?;
    let counted = |row: &Row| Ok(read_row!(row => DeadLetterCount { endpoint_id, endpoint_name, reason, letters }));
    rows.iter().map(counted).collect()
}

/// Returns a dead letter and its request body, if that is still stored.
pub async fn show_dead_letter(
    database: &Database,
    delivery_id: Uuid,
) -> Result<Option<(DeadLetter, Option<Vec<u8>>)>, DatabaseError> {
    statement!(FIND_LETTER_WITH_BODY = "SELECT {COLUMNS}, body FROM outbox_dlq WHERE delivery_id = $1", COLUMNS);
    let row = database.session().await?.fetch_optional(&FIND_LETTER_WITH_BODY, &[&delivery_id]).await?;
    row.map(|row| Ok((from_row(&row)?, row.try_get("body")?))).transpose()
}

/// Like [`show_dead_letter`], without the body, on a given connection or transaction.
pub async fn find_dead_letter(client: &impl Sql, delivery_id: Uuid) -> Result<Option<DeadLetter>, DatabaseError> {
    statement!(FIND_LETTER = "SELECT {COLUMNS} FROM outbox_dlq WHERE delivery_id = $1", COLUMNS);
    client.fetch_optional(&FIND_LETTER, &[&delivery_id]).await?.as_ref().map(from_row).transpose()
}

pub(super) fn from_row(row: &Row) -> Result<DeadLetter, DatabaseError> {
    Ok(read_row!(row => DeadLetter {
        delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id, aggregate_name,
        webhook_name, format, reason, attempts, last_status_code, last_error, lane_id, seq, event_created_at, failed_at,
        state, replays, replaced_by, updated_at, body_bytes, is_skipped,
    }))
}
