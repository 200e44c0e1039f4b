//! Appends missing deliveries to the locked lanes of an endpoint that needs no router.

use jiff::Timestamp;

use super::fragments;
use super::held_lanes::Lane;
use super::hold::Selection;
use crate::store::session::Params;
use crate::store::{DatabaseError, Transaction, column};

/// A locked lane, and how far this step has filled it.
pub(super) struct LaneFill {
    pub(super) lane: Lane,
    /// The time at which the search for missing events continues.
    pub(super) from: Timestamp,
    /// The number of appended deliveries. The caller advances the lane's end by it.
    pub(super) added: i64,
}

/// The result of [`fill`].
#[derive(Default)]
pub(super) struct Filled {
    /// This many lanes, from the first, have no missing event left in the range.
    pub(super) complete_lanes: usize,
    pub(super) deliveries: i64,
}

/// The oldest missing events of lane `l` that satisfy `$key`. Each of the two conditions below has its own index.
macro_rules! oldest_missing {
    ($key:literal) => {
        concat!(
            "(SELECT e.event_id, e.created_at, e.ctid AS place, e.position_in_call, e.event_type, e.aggregate_id, e.ordering_key
                FROM outbox_events AS e WHERE ",
            $key,
            " AND e.created_at >= l.since AND e.created_at < coalesce($7::timestamptz, 'infinity') AND ",
            fragments::wanted_and_missing!(),
            " ORDER BY e.created_at, e.position_in_call, e.event_id LIMIT $8::bigint)"
        )
    };
}

/// Returns one row for each lane that got an event, with its index in the arrays from 0.
const FILL: &str = concat!(
    "WITH chosen AS MATERIALIZED (
        SELECT l.nth, l.lane_id, l.last_seq,
               e.event_id, e.created_at, e.place, e.position_in_call, e.event_type, e.aggregate_id, e.ordering_key
          FROM unnest($3::bigint[], $4::text[], $5::bigint[], $6::timestamptz[])
               WITH ORDINALITY AS l (lane_id, key, last_seq, since, nth)
         CROSS JOIN LATERAL (",
    oldest_missing!("e.aggregate_id = l.key AND e.ordering_key = e.aggregate_id"),
    " UNION ALL ",
    oldest_missing!("e.ordering_key = l.key AND e.ordering_key <> e.aggregate_id"),
    ") AS e ORDER BY l.nth, e.created_at, e.position_in_call, e.event_id LIMIT $8::bigint
    ), enqueued AS (
        INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name,
                                       aggregate_id, created_at)
        SELECT e.lane_id,
               e.last_seq + row_number() OVER (
                   PARTITION BY e.nth ORDER BY e.created_at, e.position_in_call, e.event_id, w.webhook_name),
               outbox_uuid_v8(hash), e.event_id, e.created_at, e.place, w.webhook_name,
               e.aggregate_id, (SELECT clock_timestamp())
          FROM chosen AS e CROSS JOIN LATERAL ",
    fragments::webhooks!(),
    // A native event has one webhook, which is already known to be missing.
    " AS w CROSS JOIN outbox_delivery_hash($1::uuid, e.event_id, w.webhook_name) AS hash WHERE $2::text = 'native' OR ",
    fragments::lacks_delivery!(),
    " RETURNING lane_id
    )
    SELECT min(nth) - 1 AS index, count(nth) AS events, count(*) FILTER (WHERE nth IS NULL) AS deliveries,
           max(created_at) AS last_at
      FROM (SELECT lane_id, nth, created_at FROM chosen UNION ALL SELECT lane_id, NULL, NULL FROM enqueued) AS counted
     GROUP BY lane_id ORDER BY 1"
);

/// Enqueues up to `events_max` missing events that are older than `before`. It finishes one lane before it starts the next.
pub(super) async fn fill(
    transaction: &Transaction<'_>,
    of: &Selection<'_>,
    lanes: &mut [LaneFill],
    before: Option<Timestamp>,
    events_max: i64,
) -> Result<Filled, DatabaseError> {
    if lanes.is_empty() {
        return Ok(Filled::default());
    }
    let lane_ids = column(lanes, |each| each.lane.lane_id);
    let keys = column(lanes, |each| each.lane.ordering_key.clone());
    let last_seqs = column(lanes, |each| each.lane.last_seq + each.added);
    let starts = column(lanes, |each| each.from);
    let params: Params<'_> =
        &[&of.endpoint_id, &of.format, &lane_ids, &keys, &last_seqs, &starts, &before, &events_max];
    let mut filled = Filled { complete_lanes: lanes.len(), deliveries: 0 };
    let mut events = 0_i64;
    for row in transaction.query(FILL, params).await? {
        let index = row.try_get::<_, i64>("index")? as usize;
        let deliveries: i64 = row.try_get("deliveries")?;
        lanes[index].added += deliveries;
        lanes[index].from = row.try_get("last_at")?;
        filled.deliveries += deliveries;
        events += row.try_get::<_, i64>("events")?;
        if events == events_max {
            filled.complete_lanes = index;
        }
    }
    Ok(filled)
}
