//! Finds events by their type.

use surehook_outbox::store::operate::history::{EventKey, EventSelection};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, statement};

/// Lists the keys of the selected events that have exactly this type.
pub(super) async fn keys_of_type(
    database: &Database,
    event_type: &str,
    selection: &EventSelection,
) -> Result<Vec<EventKey>, DatabaseError> {
    // The collation and `octet_length` only select the index `outbox_events_by_type`. It does not order events of the
    // same time, so `WITH TIES` leaves all of them to the final sort.
    statement!(
        LIST_KEYS_OF_TYPE = "
        SELECT created_at, event_id FROM (
            SELECT created_at, event_id FROM outbox_events
             WHERE event_type COLLATE \"C\" = $6 AND octet_length(event_type) > 0
               AND created_at BETWEEN coalesce($4::timestamptz, '-infinity') AND coalesce($2::timestamptz, 'infinity')
               AND (created_at = $2 AND event_id <= $3) IS NOT TRUE AND ($5::text[] IS NULL OR aggregate_id = ANY ($5))
             ORDER BY created_at DESC FETCH FIRST ($1::bigint) ROWS WITH TIES) AS e
         ORDER BY created_at DESC, event_id LIMIT $1"
    );
    let (at, event_id) = selection.after.unzip();
    let EventSelection { limit, since, aggregate_ids, .. } = selection;
    let params: Params<'_> = &[limit, &at, &event_id, since, aggregate_ids, &event_type];
    // With an aggregate, its own index can be the narrower one.
    let plan = if aggregate_ids.is_some() { Plan::Custom } else { Plan::Indexed };
    let rows = fetch_planned(plan, database, &LIST_KEYS_OF_TYPE, params).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
