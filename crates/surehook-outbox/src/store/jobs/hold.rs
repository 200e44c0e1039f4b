//! Finds and holds the lanes in which live events must wait for backfilled ones.
//!
//! Holding the whole endpoint would delay unaffected repositories. A lane cannot be renumbered instead, because workers
//! may have read its deliveries, and a second lane would have no order with the first.

use jiff::Timestamp;
use surehook_runtime::postgres::reader_plans::disable_jit;
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};
use uuid::Uuid;

use super::fragments::{ENQUEUED_WEBHOOKS, IS_WANTED, MISSING_DELIVERIES};
use crate::model::endpoint::Endpoint;
use crate::store::endpoints::scoped_events::IN_SCOPES;
use crate::store::publishing::routing;

/// The endpoint settings that select its events.
pub(super) struct Selection<'a> {
    pub(super) endpoint_id: Uuid,
    pub(super) format: &'a str,
}

impl<'a> Selection<'a> {
    pub(super) fn endpoint(endpoint: &'a Endpoint) -> Self {
        Self { endpoint_id: endpoint.endpoint_id, format: &endpoint.format }
    }
}

/// The deliveries that an endpoint lacks.
pub(super) struct Missing {
    /// Deliveries.
    pub(super) items: i64,
    /// The lanes that they belong to.
    pub(super) keys: Vec<String>,
}

/// Finds missing deliveries by scanning the events in the endpoint's scopes from `since`. Counts only those of events before `until`.
pub(super) async fn missing(
    transaction: &Transaction<'_>,
    of: &Selection<'_>,
    since: Timestamp,
    until: Option<Timestamp>,
) -> Result<Missing, DatabaseError> {
    statement!(
        COUNT_MISSING = "
        WITH missing AS MATERIALIZED ({MISSING_DELIVERIES})
        SELECT ordering_key, count(*) FILTER (WHERE created_at < coalesce($4::timestamptz, 'infinity')) AS items
          FROM missing GROUP BY ordering_key",
        MISSING_DELIVERIES
    );
    // Only the router knows what a routed endpoint lacks. So every key is examined, and each event without a delivery is one item.
    statement!(
        COUNT_CANDIDATES = "
        SELECT e.ordering_key,
               count(*) FILTER (WHERE e.created_at < coalesce($3::timestamptz, 'infinity')
                                  AND {ENQUEUED_WEBHOOKS} = '{}') AS items
          FROM {IN_SCOPES} AS e WHERE {IS_WANTED} GROUP BY e.ordering_key",
        ENQUEUED_WEBHOOKS,
        IN_SCOPES,
        RANGE = "e.created_at >= $2::timestamptz",
        IS_WANTED
    );
    disable_jit(transaction).await?;
    let rows = if routing::subscription(transaction, of.endpoint_id).await?.routing.is_some() {
        transaction.fetch_all(&COUNT_CANDIDATES, &[&of.endpoint_id, &since, &until]).await?
    } else {
        transaction.fetch_all(&COUNT_MISSING, &[&of.endpoint_id, &of.format, &since, &until]).await?
    };
    let mut missing = Missing { items: 0, keys: Vec::with_capacity(rows.len()) };
    for row in &rows {
        missing.items += row.try_get::<_, i64>("items")?;
        missing.keys.push(row.try_get("ordering_key")?);
    }
    Ok(missing)
}

/// Holds the lanes of these keys, creating any that are missing. Locks in the same order as enqueuing does: new lanes
/// by key, then all lanes by id.
pub(super) async fn hold(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    keys: &[String],
) -> Result<(), DatabaseError> {
    let mut lanes: Vec<i64> = Vec::new();
    statement!(
        CREATE_LANES = "
        SELECT outbox_make_lanes(array_agg($1::uuid), array_agg(k), NULL) FROM unnest($2::text[]) AS u (k)
         WHERE NOT EXISTS (SELECT FROM outbox_lane_keys AS l WHERE l.endpoint_id = $1 AND l.ordering_key = k)"
    );
    statement!(
        LOCK_LANES = "
        SELECT lane_id FROM outbox_lanes
         WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_lane_keys
                                     WHERE endpoint_id = $1 AND ordering_key = ANY ($2)))
         ORDER BY lane_id FOR UPDATE"
    );
    // Repeats if retention deleted an idle lane between the two statements.
    while lanes.len() < keys.len() {
        transaction.run(&CREATE_LANES, &[&endpoint_id, &keys]).await?;
        let rows = transaction.fetch_all(&LOCK_LANES, &[&endpoint_id, &keys]).await?;
        lanes = rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?;
    }
    statement!(
        HOLD_LANES =
            "UPDATE outbox_lanes SET held_since = clock_timestamp() WHERE lane_id = ANY ($1) AND held_since IS NULL"
    );
    transaction.run(&HOLD_LANES, &[&lanes]).await?;
    Ok(())
}

/// Releases the held lanes that lack no delivery, which would otherwise take a step each. `missing_keys` must have been
/// read after the transactions that are older than the job had ended.
pub(super) async fn release_complete(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    missing_keys: &[String],
) -> Result<(), DatabaseError> {
    statement!(
        LOCK_COMPLETE_LANES = "
        SELECT array_agg(lane_id), min(held_since)
          FROM (SELECT lane_id, held_since FROM outbox_lanes
                 WHERE endpoint_id = $1 AND held_since IS NOT NULL
                   AND ordering_key NOT IN (SELECT unnest($2::text[]))
                   FOR UPDATE SKIP LOCKED) AS locked"
    );
    let locked = transaction.fetch_one(&LOCK_COMPLETE_LANES, &[&endpoint_id, &missing_keys]).await?;
    let Some(lane_ids) = locked.try_get::<_, Option<Vec<i64>>>(0)? else { return Ok(()) };
    let held_since: Timestamp = locked.try_get(1)?;
    // A separate statement sees the events of every producer that found a lane held.
    statement!(
        RELEASE_LANES = "
        UPDATE outbox_lanes SET held_since = NULL
         WHERE lane_id = ANY ($2)
           AND ordering_key <> ALL (ARRAY(SELECT DISTINCT e.ordering_key FROM {IN_SCOPES} AS e))",
        IN_SCOPES,
        RANGE = "e.created_at >= $3::timestamptz"
    );
    transaction.run(&RELEASE_LANES, &[&endpoint_id, &lane_ids, &held_since]).await.map(drop)
}
