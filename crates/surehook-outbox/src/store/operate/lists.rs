//! The list queries for deliveries, events and dead letters.
//!
//! Each list has a total order, newest first. The lists of deliveries and events need no index on time; the `history`
//! module has the paged forms, which do.

use jiff::Timestamp;
use uuid::Uuid;

use super::dead_letters::{self, DeadLetter, DeadLetterFilter, DeadLetterSelection, MATCHES_FILTER};
use super::deliveries::{self, Delivery, DeliveryFilter, DeliveryStatus};
use super::events::{self, Event, EventFilter, SCANNED_MAX};
use crate::model::endpoint::Endpoint;
use crate::store::session::Params;
use crate::store::{Database, DatabaseError, Plan};

/// The largest page size. Paged lists allow one more row, which shows whether another page follows.
pub const LIMIT_MAX: i64 = 10_000;

/// The library does not index creation time, which would slow down inserts. A list therefore tries these growing time
/// windows, in seconds, and reads all rows only if none of them fills the page.
const WINDOWS_S: &[Option<f64>] = &[Some(3_600.0), Some(86_400.0), Some(8.0 * 86_400.0), None];
const NO_WINDOW: &[Option<f64>] = &[None];

/// Lists deliveries, newest first.
pub async fn list_deliveries(database: &Database, filter: &DeliveryFilter) -> Result<Vec<Delivery>, DatabaseError> {
    let (source, is_selective) = delivery_source(filter.status);
    let windows = if is_selective || filter.event_ids.is_some() { NO_WINDOW } else { WINDOWS_S };
    // Without an OR, a generic plan can use the index on event_id.
    let of_events = if filter.event_ids.is_some() { "s.event_id = ANY ($7::uuid[])" } else { "$7::uuid[] IS NULL" };
    let sql = format!(
        "SELECT {} FROM {source}
          WHERE ($1::float8 IS NULL OR s.created_at >= now() - make_interval(secs => $1))
            AND ($3::timestamptz IS NULL OR s.created_at >= $3) AND ($4::text IS NULL OR s.status = $4)
            AND ($5::uuid IS NULL OR s.endpoint_id = $5) AND ($6::text IS NULL OR s.aggregate_id = $6) AND {of_events}
          ORDER BY s.created_at DESC, s.lane_id, s.seq DESC LIMIT $2",
        deliveries::COLUMNS
    );
    let status = filter.status.map(DeliveryStatus::as_str);
    let DeliveryFilter { since, endpoint_id, aggregate_id, event_ids, limit, .. } = filter;
    let params: Params<'_> = &[since, &status, endpoint_id, aggregate_id, event_ids];
    query_windows(database, &sql, windows, *limit, params).await?.iter().map(deliveries::from_row).collect()
}

/// The FROM clause for a status, and whether it selects few rows. The status is computed from lanes and attempts and
/// cannot be indexed, so a rare one is found through the table that records it.
fn delivery_source(status: Option<DeliveryStatus>) -> (&'static str, bool) {
    match status {
        None | Some(DeliveryStatus::Published) => ("outbox_status AS s", false),
        Some(DeliveryStatus::Pending) => (
            "outbox_lanes AS work JOIN outbox_status AS s
               ON work.ready_at IS NOT NULL AND s.lane_id = work.lane_id AND s.seq > work.done_seq",
            true,
        ),
        Some(DeliveryStatus::Failed) => (
            "outbox_dlq AS letter JOIN outbox_status AS s ON letter.state = 'dead' AND s.delivery_id = letter.delivery_id",
            true,
        ),
        Some(DeliveryStatus::Skipped) => (
            "(SELECT DISTINCT delivery_id FROM outbox_attempts WHERE ends = 'skipped') AS skipped
               JOIN outbox_status AS s ON s.delivery_id = skipped.delivery_id",
            true,
        ),
        Some(DeliveryStatus::Cancelled) => (
            "endpoints AS removed JOIN outbox_status AS s ON removed.state = 'removed' AND s.endpoint_id = removed.endpoint_id",
            true,
        ),
    }
}

/// Lists events, newest first.
pub async fn list_events(database: &Database, filter: &EventFilter) -> Result<Vec<Event>, DatabaseError> {
    // A search is bounded by the number of payloads that it reads.
    let windows = if filter.payload_contains.is_some() { NO_WINDOW } else { WINDOWS_S };
    let sql = "
        WITH matching AS MATERIALIZED (
            SELECT e.* FROM outbox_events AS e
             WHERE ($1::float8 IS NULL OR e.created_at >= now() - make_interval(secs => $1))
               AND ($3::text IS NULL OR e.aggregate_id = $3) AND ($4::text IS NULL OR e.event_type = $4)
               AND ($5::timestamptz IS NULL OR e.created_at >= $5)
             ORDER BY e.created_at DESC, e.event_id LIMIT CASE WHEN $6::bytea IS NULL THEN $2::bigint ELSE $7::bigint END
        )
        SELECT m.event_id, m.event_type, m.aggregate_id, m.aggregate_name, m.ordering_key, m.created_at,
               octet_length(m.payload) AS payload_bytes,
               (SELECT count(*) FROM outbox_deliveries AS d WHERE d.event_id = m.event_id AND NOT d.replay) AS deliveries
          FROM matching AS m WHERE $6 IS NULL OR position($6 IN m.payload) > 0
         ORDER BY m.created_at DESC, m.event_id LIMIT $2";
    let EventFilter { aggregate_id, event_type, since, payload_contains, limit } = filter;
    let params: Params<'_> = &[aggregate_id, event_type, since, payload_contains, &SCANNED_MAX];
    query_windows(database, sql, windows, *limit, params).await?.iter().map(events::from_row).collect()
}

/// Lists the events in an endpoint's scope and event types, newest first, including those that predate the endpoint.
/// Routing filters are not applied. `only` selects a single event.
pub async fn list_subscribed_events(
    database: &Database,
    endpoint: &Endpoint,
    only: Option<Uuid>,
    limit: i64,
) -> Result<Vec<Uuid>, DatabaseError> {
    // OFFSET 0 sorts first, so that subscriptions are evaluated only until the limit is reached.
    let sql = "SELECT e.event_id
                 FROM (SELECT event_id, event_type, aggregate_id, aggregate_name, created_at, position_in_call FROM outbox_events
                        WHERE ($2::text IS NULL OR aggregate_id = $2) AND ($3::uuid IS NULL OR event_id = $3)
                        ORDER BY created_at DESC, position_in_call DESC OFFSET 0) AS e
                WHERE $1 IN (SELECT endpoint_id FROM outbox_matching_endpoints(e.event_type, e.aggregate_id, e.aggregate_name))
                ORDER BY e.created_at DESC, e.position_in_call DESC LIMIT $4";
    let session = database.session().await?;
    let rows = session.query(sql, &[&endpoint.endpoint_id, &endpoint.aggregate_id, &only, &limit]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Lists dead letters, most recently failed first.
pub async fn list_dead_letters(
    database: &Database,
    filter: &DeadLetterFilter,
) -> Result<Vec<DeadLetter>, DatabaseError> {
    let filter = DeadLetterFilter { limit: filter.limit.min(LIMIT_MAX), ..filter.clone() };
    list_dead_letters_after(database, &DeadLetterSelection::new(&filter, None), None).await
}

/// Continues [`list_dead_letters`] after the dead letter with this `failed_at` and `delivery_id`.
pub async fn list_dead_letters_after(
    database: &Database,
    selection: &DeadLetterSelection,
    after: Option<(Timestamp, Uuid)>,
) -> Result<Vec<DeadLetter>, DatabaseError> {
    let sql = format!(
        "SELECT {} FROM outbox_dlq
          WHERE {MATCHES_FILTER} AND ($8::timestamptz IS NULL OR failed_at <= $8 AND (failed_at < $8 OR delivery_id > $9))
          ORDER BY failed_at DESC, delivery_id LIMIT $10",
        dead_letters::COLUMNS
    );
    let (failed_at, id) = after.unzip();
    let limit = selection.filter.limit.clamp(0, LIMIT_MAX + 1);
    let page: Params<'_> = &[&failed_at, &id, &limit];
    let rows = Plan::Custom.query(database, &sql, &[&selection.params()[..], page].concat()).await?;
    rows.iter().map(dead_letters::from_row).collect()
}

/// Runs `sql` for each window until it fills the page. `$1` is the window, `$2` the limit, and `params` follow.
async fn query_windows(
    database: &Database,
    sql: &str,
    windows_s: &[Option<f64>],
    limit: i64,
    params: Params<'_>,
) -> Result<Vec<tokio_postgres::Row>, DatabaseError> {
    let session = database.session().await?;
    let limit = limit.clamp(0, LIMIT_MAX);
    let mut rows = Vec::new();
    for window_s in windows_s {
        let bounds: Params<'_> = &[window_s, &limit];
        rows = session.query(sql, &[bounds, params].concat()).await?;
        if i64::try_from(rows.len()) == Ok(limit) {
            break;
        }
    }
    Ok(rows)
}
