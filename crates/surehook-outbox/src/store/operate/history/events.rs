//! Pages through events in two steps, keys and then rows, so that callers can find keys through their own indexes.

use jiff::Timestamp;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Fragment, Plan, Statement, fragment, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::MERGE_NEWEST;
use crate::store::column;
use crate::store::operate::events::{COLUMNS, from_row};
use crate::store::operate::{DeliveryStatus, Event, EventFilter, SCANNED_MAX};

/// The order of the events `e` in a list: the reverse of the order in which they are delivered.
#[doc(hidden)]
pub const LIST_ORDER: &str = "e.created_at DESC, e.position_in_call DESC, e.event_id";
/// The event `e` follows the cursor (`$2`, `$3`) and is not older than `$4`. A cursor that names no event follows all
/// events of its time.
#[doc(hidden)]
pub const IN_RANGE: &str =
    "e.created_at BETWEEN coalesce($4::timestamptz, '-infinity') AND coalesce($2::timestamptz, 'infinity')
    AND (e.created_at = $2 AND (-e.position_in_call, e.event_id) <= (
             coalesce((SELECT -position_in_call FROM outbox_events WHERE event_id = $3 AND created_at = $2), 1), $3)
        ) IS NOT TRUE";

/// Sorts the events that `{CANDIDATES}` selects, and returns the keys of the first `$1`.
const PAGE: Fragment =
    fragment!("SELECT e.created_at, e.event_id FROM ({CANDIDATES}) AS e ORDER BY {LIST_ORDER} LIMIT $1", LIST_ORDER);

/// Joins the event `e` of the key `k (at, id)`. `LIMIT 1` keeps that one index lookup.
const EVENT_OF_KEY: &str = "
    LATERAL (SELECT event_id, event_type, aggregate_id, aggregate_name, ordering_key, created_at, position_in_call,
                    payload
               FROM outbox_events WHERE event_id = k.id AND created_at = k.at LIMIT 1) AS e";

/// The `created_at` and `event_id` of an event. Lists are ordered by descending time, and events of one time by their
/// descending position.
pub type EventKey = (Timestamp, Uuid);

/// Selects a page of events.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EventSelection {
    /// Of one of these aggregates.
    pub aggregate_ids: Option<Vec<String>>,
    /// Created at or after this time.
    pub since: Option<Timestamp>,
    /// The last key of the previous page.
    pub after: Option<EventKey>,
    /// The page size, at least 1.
    pub limit: i64,
}

impl EventSelection {
    /// Selects the newest events of these aggregates, or of all.
    pub fn new(aggregate_ids: Option<Vec<String>>, limit: i64) -> Self {
        Self { aggregate_ids, since: None, after: None, limit }
    }
}

/// Lists the keys of the selected events.
pub async fn event_keys(database: &Database, selection: &EventSelection) -> Result<Vec<EventKey>, DatabaseError> {
    let Some(aggregate_ids) = &selection.aggregate_ids else {
        // `position_in_call >= 0` is always true, and selects the index `outbox_events_by_time`.
        statement!(
            LIST_KEYS_BY_TIME = PAGE,
            CANDIDATES = "
                SELECT e.created_at, e.position_in_call, e.event_id FROM outbox_events AS e
                 WHERE {IN_RANGE} AND e.position_in_call >= 0
                 ORDER BY e.created_at DESC FETCH FIRST ($1::bigint) ROWS WITH TIES",
            IN_RANGE
        );
        return page_of(database, selection, &LIST_KEYS_BY_TIME, &[]).await;
    };
    statement!(
        LIST_KEYS_BY_AGGREGATES = PAGE,
        CANDIDATES = MERGE_NEWEST,
        STREAMS = "SELECT DISTINCT unnest($5::text[]) AS id",
        STREAM_COLUMNS = "(s).id",
        ROWS = "
            SELECT e.created_at, e.position_in_call, e.event_id FROM outbox_events AS e
             WHERE {IN_RANGE} AND e.aggregate_id = s.id AND e.created_at >= low.at ORDER BY e.created_at DESC",
        ROW_COLUMNS = "r.created_at, r.position_in_call, r.event_id",
        IN_RANGE
    );
    page_of(database, selection, &LIST_KEYS_BY_AGGREGATES, &[aggregate_ids]).await
}

/// Like [`event_keys`], for events whose id, or the id of one of whose deliveries, is from `first` to `last`.
pub async fn event_keys_by_id(
    database: &Database,
    selection: &EventSelection,
    first: Uuid,
    last: Uuid,
) -> Result<Vec<EventKey>, DatabaseError> {
    // `OFFSET 0` searches by id, before the other conditions apply.
    statement!(
        LIST_KEYS_BY_ID = PAGE,
        CANDIDATES = "
            SELECT e.created_at, e.position_in_call, e.event_id
              FROM (SELECT created_at, event_id FROM outbox_events WHERE event_id BETWEEN $6 AND $7
                    UNION
                    SELECT event_created_at, event_id FROM outbox_deliveries WHERE delivery_id BETWEEN $6 AND $7
                    OFFSET 0) AS k (at, id),
                   {EVENT_OF_KEY}
             WHERE {IN_RANGE} AND ($5::text[] IS NULL OR e.aggregate_id = ANY ($5))",
        EVENT_OF_KEY,
        IN_RANGE
    );
    page_of(database, selection, &LIST_KEYS_BY_ID, &[&selection.aggregate_ids, &first, &last]).await
}

/// Like [`event_keys`], with the conditions that no index supports.
pub(in crate::store) async fn filtered_keys(
    database: &Database,
    filter: &EventFilter,
) -> Result<Vec<EventKey>, DatabaseError> {
    let EventFilter { aggregate_id, event_type, since, payload_contains, limit } = filter;
    const FILTERED: &str = "
        SELECT created_at, position_in_call, event_id FROM (
            SELECT e.created_at, e.position_in_call, e.event_id, e.payload FROM outbox_events AS e
             WHERE {IN_RANGE} AND {INDEXED} AND ($6::text IS NULL OR e.event_type = $6)
             ORDER BY {LIST_ORDER} LIMIT $7::bigint) AS e
         WHERE $8::bytea IS NULL OR position($8 IN payload) > 0";
    statement!(
        FILTER_AGGREGATE = PAGE,
        CANDIDATES = FILTERED,
        IN_RANGE,
        LIST_ORDER,
        INDEXED = "e.aggregate_id = $5::text"
    );
    // Both conditions are true. One gives `$5` a type, and the other selects the index `outbox_events_by_time`.
    statement!(
        FILTER_ALL = PAGE,
        CANDIDATES = FILTERED,
        IN_RANGE,
        LIST_ORDER,
        INDEXED = "$5::text IS NULL AND e.position_in_call >= 0"
    );
    let statement = if aggregate_id.is_some() { &FILTER_AGGREGATE } else { &FILTER_ALL };
    let scanned = if payload_contains.is_some() { SCANNED_MAX } else { *limit };
    let selection = EventSelection { since: *since, ..EventSelection::new(None, *limit) };
    page_of(database, &selection, statement, &[aggregate_id, event_type, &scanned, payload_contains]).await
}

/// Merges the results of several searches into one list, without duplicates.
pub async fn merge_keys(database: &Database, keys: &[EventKey]) -> Result<Vec<EventKey>, DatabaseError> {
    statement!(
        SORT_KEYS = "
        SELECT e.created_at, e.event_id
          FROM (SELECT DISTINCT at, id FROM unnest($1::timestamptz[], $2::uuid[]) AS u (at, id)) AS k, {EVENT_OF_KEY}
         ORDER BY {LIST_ORDER}",
        EVENT_OF_KEY,
        LIST_ORDER
    );
    let params: Params<'_> = &[&column(keys, |key| key.0), &column(keys, |key| key.1)];
    fetch_planned(Plan::Indexed, database, &SORT_KEYS, params).await?.iter().map(read_key).collect()
}

/// Reads events in the order of their keys. Those that no longer exist are left out.
pub async fn events(database: &Database, keys: &[EventKey]) -> Result<Vec<Event>, DatabaseError> {
    statement!(
        READ_EVENTS = "
        SELECT {COLUMNS}
          FROM unnest($1::timestamptz[], $2::uuid[]) WITH ORDINALITY AS k (at, id, n), {EVENT_OF_KEY}
         ORDER BY k.n",
        COLUMNS,
        EVENT_OF_KEY
    );
    let times = column(keys, |key| key.0);
    let ids = column(keys, |key| key.1);
    fetch_planned(Plan::Indexed, database, &READ_EVENTS, &[&times, &ids]).await?.iter().map(from_row).collect()
}

/// Counts the deliveries of these events by event and status.
pub async fn count_statuses(
    database: &Database,
    event_ids: &[Uuid],
) -> Result<Vec<(Uuid, DeliveryStatus, i64)>, DatabaseError> {
    statement!(
        COUNT_STATUSES = "
        SELECT e.id, s.status, s.count FROM (SELECT DISTINCT unnest($1::uuid[]) AS id) AS e,
               LATERAL (SELECT status, count(*) FROM outbox_status WHERE event_id = e.id GROUP BY status) AS s"
    );
    let rows = fetch_planned(Plan::Indexed, database, &COUNT_STATUSES, &[&event_ids]).await?;
    rows.iter().map(|row| Ok((row.try_get("id")?, row.try_get("status")?, row.try_get("count")?))).collect()
}

/// Runs a variant of [`PAGE`]. Its own parameters start at `$5`.
async fn page_of(
    database: &Database,
    selection: &EventSelection,
    statement: &Statement,
    params: Params<'_>,
) -> Result<Vec<EventKey>, DatabaseError> {
    let (at, event_id) = selection.after.unzip();
    let range: Params<'_> = &[&selection.limit, &at, &event_id, &selection.since];
    fetch_planned(Plan::Indexed, database, statement, &[range, params].concat()).await?.iter().map(read_key).collect()
}

fn read_key(row: &Row) -> Result<EventKey, DatabaseError> {
    Ok((row.try_get(0)?, row.try_get(1)?))
}
