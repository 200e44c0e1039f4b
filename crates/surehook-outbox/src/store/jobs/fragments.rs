//! SQL fragments that find an endpoint's missing deliveries, shared by counting and enqueuing. In all of them, `e` is a
//! row of `outbox_events`, `$1` is the endpoint and `$2` its format.
//!
//! LIMIT keeps the planner from joining whole partitions, as in `store::retention::pins`.

use crate::store::{DatabaseError, Transaction};

/// Call before running `missing!`: compiling a plan that covers every partition takes longer than running it.
pub(super) async fn disable_jit(transaction: &Transaction<'_>) -> Result<(), DatabaseError> {
    transaction.execute("SET LOCAL jit = off", &[]).await?;
    Ok(())
}

/// The event's webhooks in the endpoint's format, as rows of `webhook_name`.
macro_rules! webhooks {
    () => {
        "(SELECT e.event_type AS webhook_name WHERE $2::text = 'native'
          UNION ALL SELECT b.webhook_name FROM outbox_bodies AS b
                     WHERE $2::text <> 'native' AND b.event_id = e.event_id AND b.created_at = e.created_at AND b.format = $2::text)"
    };
}

/// True if the endpoint has no delivery of webhook `w` in any state, in either the key's lane or an unordered lane.
/// Reads `outbox_lane_keys`, which is never updated, because a lane's row has many versions.
macro_rules! lacks_delivery {
    () => {
        "(SELECT true FROM outbox_deliveries AS d
           WHERE d.event_id = e.event_id AND d.created_at >= e.created_at AND d.webhook_name = w.webhook_name
             AND (SELECT true FROM outbox_lane_keys AS k
                   WHERE k.endpoint_id = $1::uuid AND k.ordering_key IN (e.ordering_key, e.event_id::text) AND k.lane_id = d.lane_id)
           LIMIT 1) IS NULL"
    };
}

/// The aggregate and ref of a push; NULL if its payload names no ref.
macro_rules! push_subject {
    () => {
        "(e.aggregate_id || ' ' || outbox_push_ref(e.payload))"
    };
}

/// A number that orders events by time, and then by position.
macro_rules! event_order {
    () => {
        "(extract(epoch FROM e.created_at) * 1e16 + e.position_in_call)"
    };
}

/// True if the event matches the endpoint, by the same rule as in enqueuing, and is neither erased nor hidden by
/// `outdated::hide`.
macro_rules! wanted {
    () => {
        concat!(
            "NOT e.is_erased AND ",
            crate::store::scoped_events::is_selected!(),
            " AND CASE WHEN e.event_type = 'RepositoryPushed' AND (SELECT current_setting('surehook.newest_pushes', true) <> '')
                      THEN ((SELECT current_setting('surehook.newest_pushes')::jsonb) -> ",
            fragments::push_subject!(),
            ")::numeric > ",
            fragments::event_order!(),
            " WHEN starts_with(e.event_type, 'surehook.relay.') AND (SELECT current_setting('surehook.newest_pushes', true) <> '')
              THEN (SELECT current_setting('surehook.newest_pushes')::jsonb) ? e.event_id::text END IS NOT TRUE"
        )
    };
}

/// True if the event matches the endpoint and one of its webhooks has no delivery.
macro_rules! wanted_and_missing {
    () => {
        concat!(
            fragments::wanted!(),
            " AND (SELECT true FROM ",
            fragments::webhooks!(),
            " AS w WHERE ",
            fragments::lacks_delivery!(),
            " LIMIT 1)"
        )
    };
}

/// The CTE `missing`: one row per missing delivery from time `$3`. Scans the events in the endpoint's scopes.
macro_rules! missing {
    () => {
        concat!(
            "missing AS MATERIALIZED (
        SELECT e.event_type, e.aggregate_id, e.ordering_key, e.created_at
          FROM ",
            scoped_events::in_scopes!("e.created_at >= $3::timestamptz"),
            " AS e CROSS JOIN LATERAL ",
            fragments::webhooks!(),
            " AS w WHERE ",
            fragments::wanted!(),
            " AND ",
            fragments::lacks_delivery!(),
            ")"
        )
    };
}

/// The names of the webhooks of the event for which the endpoint has a delivery, as an array.
/// Each counts under both its shared name and the name of a rendering for this endpoint alone.
macro_rules! enqueued_webhooks {
    () => {
        "ARRAY(SELECT unnest(ARRAY[d.webhook_name, replace(d.webhook_name, ':' || $1::uuid, ''), d.webhook_name || ':' || $1::uuid])
                 FROM outbox_deliveries AS d
                WHERE d.event_id = e.event_id AND d.created_at >= e.created_at
                  AND (SELECT true FROM outbox_lane_keys AS k
                        WHERE k.endpoint_id = $1::uuid AND k.ordering_key IN (e.ordering_key, e.event_id::text) AND k.lane_id = d.lane_id))"
    };
}

pub(super) use {
    enqueued_webhooks, event_order, lacks_delivery, missing, push_subject, wanted, wanted_and_missing, webhooks,
};
