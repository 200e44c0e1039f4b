//! Pages through events in two steps, keys and then rows, so that callers can find keys through their own indexes.

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use super::merge_newest;
use crate::store::operate::events::from_row;
use crate::store::operate::{DeliveryStatus, Event, EventFilter, SCANNED_MAX};
use crate::store::session::Params;
use crate::store::{Database, DatabaseError, Plan, column};

/// The event `e` follows the cursor (`$2`, `$3`) and is not older than `$4`.
const IN_RANGE: &str =
    "e.created_at BETWEEN coalesce($4::timestamptz, '-infinity') AND coalesce($2::timestamptz, 'infinity')
    AND (e.created_at = $2 AND e.event_id <= $3) IS NOT TRUE";

/// The `created_at` and `event_id` of an event. Lists are ordered by descending time, then by ascending id.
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
    let in_range = format!("SELECT e.created_at, e.event_id FROM outbox_events AS e WHERE {IN_RANGE}");
    let Some(aggregate_ids) = &selection.aggregate_ids else {
        let sql = format!(
            "{in_range} AND e.position_in_call >= 0 ORDER BY e.created_at DESC FETCH FIRST ($1::bigint) ROWS WITH TIES"
        );
        return page_of(database, selection, &sql, &[]).await;
    };
    let sql = merge_newest(
        "SELECT DISTINCT unnest($5::text[]) AS id",
        &["id"],
        &format!("{in_range} AND e.aggregate_id = s.id AND e.created_at >= low.at ORDER BY e.created_at DESC"),
        &["created_at", "event_id"],
    );
    page_of(database, selection, &sql, &[aggregate_ids]).await
}

/// Like [`event_keys`], for events whose id, or the id of one of whose deliveries, is from `first` to `last`.
pub async fn event_keys_by_id(
    database: &Database,
    selection: &EventSelection,
    first: Uuid,
    last: Uuid,
) -> Result<Vec<EventKey>, DatabaseError> {
    let sql = format!(
        "SELECT e.created_at, e.event_id FROM (
             SELECT created_at, event_id, aggregate_id FROM outbox_events WHERE event_id BETWEEN $6 AND $7
             UNION SELECT event_created_at, event_id, aggregate_id FROM outbox_deliveries WHERE delivery_id BETWEEN $6 AND $7
             OFFSET 0) AS e
          WHERE {IN_RANGE} AND ($5::text[] IS NULL OR e.aggregate_id = ANY ($5))"
    );
    page_of(database, selection, &sql, &[&selection.aggregate_ids, &first, &last]).await
}

/// Like [`event_keys`], with the conditions that no index supports.
pub(in crate::store) async fn filtered_keys(
    database: &Database,
    filter: &EventFilter,
) -> Result<Vec<EventKey>, DatabaseError> {
    let EventFilter { aggregate_id, event_type, since, payload_contains, limit } = filter;
    let indexed = if aggregate_id.is_some() {
        "e.aggregate_id = $5::text"
    } else {
        "$5::text IS NULL AND e.position_in_call >= 0"
    };
    let sql = format!(
        "SELECT created_at, event_id FROM (
             SELECT e.created_at, e.event_id, e.payload FROM outbox_events AS e
              WHERE {IN_RANGE} AND {indexed} AND ($6::text IS NULL OR e.event_type = $6)
              ORDER BY e.created_at DESC, e.event_id LIMIT $7::bigint) AS e
          WHERE $8::bytea IS NULL OR position($8 IN payload) > 0"
    );
    let scanned = if payload_contains.is_some() { SCANNED_MAX } else { *limit };
    let selection = EventSelection { since: *since, ..EventSelection::new(None, *limit) };
    page_of(database, &selection, &sql, &[aggregate_id, event_type, &scanned, payload_contains]).await
}

/// Reads events in the order of their keys. Those that no longer exist are left out.
pub async fn events(database: &Database, keys: &[EventKey]) -> Result<Vec<Event>, DatabaseError> {
    let sql = "SELECT e.event_id, e.event_type, e.aggregate_id, e.aggregate_name, e.ordering_key, e.created_at,
                      octet_length(e.payload) AS payload_bytes,
                      (SELECT count(*) FROM outbox_deliveries AS d WHERE d.event_id = e.event_id AND NOT d.replay) AS deliveries
                 FROM unnest($1::timestamptz[], $2::uuid[]) WITH ORDINALITY AS k (at, id, n),
                      LATERAL (SELECT event_id, event_type, aggregate_id, aggregate_name, ordering_key, created_at, payload
                                 FROM outbox_events WHERE event_id = k.id AND created_at = k.at LIMIT 1) AS e
                ORDER BY k.n";
    let times = column(keys, |key| key.0);
    let ids = column(keys, |key| key.1);
    Plan::Indexed.query(database, sql, &[&times, &ids]).await?.iter().map(from_row).collect()
}

/// Counts the deliveries of these events by event and status.
pub async fn count_statuses(
    database: &Database,
    event_ids: &[Uuid],
) -> Result<Vec<(Uuid, DeliveryStatus, i64)>, DatabaseError> {
    let sql = "SELECT e.id, s.status, s.count FROM (SELECT DISTINCT unnest($1::uuid[]) AS id) AS e,
                      LATERAL (SELECT status, count(*) FROM outbox_status WHERE event_id = e.id GROUP BY status) AS s";
    let rows = Plan::Indexed.query(database, sql, &[&event_ids]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?))).collect()
}

/// Sorts and limits the keys that `source` selects. Its own parameters start at `$5`.
async fn page_of(
    database: &Database,
    selection: &EventSelection,
    source: &str,
    params: Params<'_>,
) -> Result<Vec<EventKey>, DatabaseError> {
    let sql = format!("SELECT created_at, event_id FROM ({source}) AS c ORDER BY created_at DESC, event_id LIMIT $1");
    let (at, event_id) = selection.after.unzip();
    let range: Params<'_> = &[&selection.limit, &at, &event_id, &selection.since];
    let key = |row: &Row| Ok((row.try_get(0)?, row.try_get(1)?));
    Plan::Indexed.query(database, &sql, &[range, params].concat()).await?.iter().map(key).collect()
}
