//! The list queries for deliveries, events and dead letters.
//!
//! Each list has a total order, newest first. Those of deliveries and events are first pages of [`history`].

use jiff::{SignedDuration, Timestamp};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, statement};
use uuid::Uuid;

use super::dead_letters::{self, COLUMNS, DeadLetter, DeadLetterFilter, DeadLetterSelection, MATCHES_FILTER};
use super::deliveries::{Delivery, DeliveryFilter, DeliveryStatus};
use super::events::{Event, EventFilter, EventKey};
use super::history::{self, DeliverySelection};
use crate::model::endpoint::Endpoint;
use crate::store::endpoints::scoped_events::{IN_SCOPES, IS_SELECTED};

/// The largest page size. Paged lists allow one more row, which shows whether another page follows.
pub const LIMIT_MAX: i64 = 10_000;

/// Lists deliveries, newest first.
pub async fn list_deliveries(database: &Database, filter: &DeliveryFilter) -> Result<Vec<Delivery>, DatabaseError> {
    let DeliveryFilter { status, endpoint_id, aggregate_id, event_ids, since, limit } = filter.clone();
    let is_indexed = event_ids.is_some() || status.is_some_and(|status| status != DeliveryStatus::Published);
    let aggregate_ids = aggregate_id.map(|id| vec![id]);
    let mut selection =
        DeliverySelection { status, endpoint_id, aggregate_ids, event_ids, since, event_type: None, owner: None };
    let limit = limit.clamp(0, LIMIT_MAX);
    for start in if is_indexed { Vec::new() } else { recent_starts(database, since).await? } {
        selection.since = Some(start);
        let found = history::deliveries(database, &selection, None, limit).await?;
        if i64::try_from(found.len()) == Ok(limit) {
            return Ok(found);
        }
    }
    history::deliveries(database, &DeliverySelection { since, ..selection }, None, limit).await
}

/// Lists events, newest first.
pub async fn list_events(database: &Database, filter: &EventFilter) -> Result<Vec<Event>, DatabaseError> {
    let limit = filter.limit.clamp(0, LIMIT_MAX);
    // A search is bounded by the number of payloads that it reads.
    let starts =
        if filter.payload_contains.is_some() { Vec::new() } else { recent_starts(database, filter.since).await? };
    let mut keys = Vec::new();
    for since in starts.into_iter().map(Some).chain([filter.since]) {
        keys = history::filtered_keys(database, &EventFilter { since, limit, ..filter.clone() }).await?;
        if i64::try_from(keys.len()) == Ok(limit) {
            break;
        }
    }
    history::events(database, &keys).await
}

/// The library does not index creation time, which would slow down inserts. A list therefore starts at each of these
/// times in turn, and reads all partitions only if none of them fills the page.
async fn recent_starts(database: &Database, since: Option<Timestamp>) -> Result<Vec<Timestamp>, DatabaseError> {
    let now = super::database_time(database).await?;
    let starts = [1, 24, 8 * 24].map(|hours| now - SignedDuration::from_hours(hours));
    Ok(starts.into_iter().filter(|start| Some(*start) > since).collect())
}

/// Lists the events in an endpoint's scope and event types, newest first, including those that predate the endpoint.
/// Routing filters are not applied. `only` selects a single event; otherwise erased events may be left out.
pub async fn list_subscribed_events(
    database: &Database,
    endpoint: &Endpoint,
    only: Option<Uuid>,
    limit: i64,
) -> Result<Vec<Uuid>, DatabaseError> {
    let keys = list_subscribed_keys(database, endpoint, only, limit).await?;
    Ok(keys.iter().map(|key| key.event_id).collect())
}

/// Like [`list_subscribed_events`], with the whole keys.
pub async fn list_subscribed_keys(
    database: &Database,
    endpoint: &Endpoint,
    only: Option<Uuid>,
    limit: i64,
) -> Result<Vec<EventKey>, DatabaseError> {
    let Endpoint { endpoint_id, aggregate_id, .. } = endpoint;
    let mut rows = Vec::new();
    if let Some(event_id) = only {
        statement!(
            FIND_SUBSCRIBED = NEWEST_SUBSCRIBED,
            EVENTS = "outbox_events",
            CONDITION = "event_id = $4",
            IS_SELECTED
        );
        rows =
            fetch_planned(Plan::Indexed, database, &FIND_SUBSCRIBED, &[endpoint_id, aggregate_id, &limit, &event_id])
                .await?;
    } else {
        statement!(
            LIST_SUBSCRIBED = NEWEST_SUBSCRIBED,
            EVENTS = IN_SCOPES,
            RANGE = "e.created_at >= coalesce($4::timestamptz, '-infinity')
                     AND e.created_at < coalesce($5::timestamptz, 'infinity')",
            CONDITION = "true",
            IS_SELECTED
        );
        let mut before: Option<Timestamp> = None;
        for since in recent_starts(database, None).await?.into_iter().map(Some).chain([None]) {
            let remaining = limit - rows.len() as i64;
            if remaining == 0 {
                break;
            }
            rows.extend(
                fetch_planned(
                    Plan::Indexed,
                    database,
                    &LIST_SUBSCRIBED,
                    &[endpoint_id, aggregate_id, &remaining, &since, &before],
                )
                .await?,
            );
            before = since;
        }
    }
    rows.iter().map(|row| Ok(EventKey { event_id: row.try_get(0)?, created_at: row.try_get(1)? })).collect()
}

/// A query for the newest `$3` of `{EVENTS}` that satisfy `{CONDITION}`, and to which endpoint `$1` subscribes. `$2` is
/// its aggregate, if it has one. `OFFSET 0` sorts first, so that subscriptions are evaluated only until the limit is
/// reached.
const NEWEST_SUBSCRIBED: &str = "
    SELECT e.event_id, e.created_at
      FROM (SELECT event_id, event_type, aggregate_id, aggregate_name, created_at, position_in_call
              FROM {EVENTS} AS e
             WHERE ($2::text IS NULL OR aggregate_id = $2) AND {CONDITION}
             ORDER BY created_at DESC, position_in_call DESC OFFSET 0) AS e
     WHERE {IS_SELECTED} ORDER BY e.created_at DESC, e.position_in_call DESC LIMIT $3";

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
    statement!(
        LIST_DEAD_LETTERS = "
        SELECT {COLUMNS} FROM outbox_dlq
         WHERE {MATCHES_FILTER}
           AND ($8::timestamptz IS NULL OR failed_at <= $8 AND (failed_at < $8 OR delivery_id > $9))
         ORDER BY failed_at DESC, delivery_id LIMIT $10",
        COLUMNS,
        MATCHES_FILTER
    );
    let (failed_at, id) = after.unzip();
    let limit = selection.filter.limit.clamp(0, LIMIT_MAX + 1);
    let page: Params<'_> = &[&failed_at, &id, &limit];
    let rows =
        fetch_planned(Plan::Custom, database, &LIST_DEAD_LETTERS, &[&selection.params()[..], page].concat()).await?;
    rows.iter().map(dead_letters::from_row).collect()
}
