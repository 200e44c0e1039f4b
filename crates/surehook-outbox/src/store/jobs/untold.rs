//! What an endpoint was not told of, said in SQL: the parts that counting and enqueuing share. Everywhere `e` is a row of
//! `outbox_events`, `$1` the endpoint and `$2` its format.
//!
//! LIMIT keeps the planner from joining whole weeks, as in `store::retention::pins`.

use crate::store::{DatabaseError, Transaction};

/// Said before `missing!` is asked: to compile a plan that has a part for every week takes longer than to run it.
pub(super) async fn compile_nothing(transaction: &Transaction<'_>) -> Result<(), DatabaseError> {
    transaction.execute("SET LOCAL jit = off", &[]).await?;
    Ok(())
}

/// The webhooks that an event is in the endpoint's format, as rows of `webhook_name`: one, or those that were rendered.
macro_rules! webhooks {
    () => {
        "(SELECT e.event_type AS webhook_name WHERE $2::text = 'native'
          UNION ALL SELECT b.webhook_name FROM outbox_bodies AS b
                     WHERE $2::text <> 'native' AND b.event_id = e.event_id AND b.created_at = e.created_at AND b.format = $2::text)"
    };
}

/// The endpoint has no delivery of the webhook `w`, whatever became of it, neither in the lane of its key nor, from a time without
/// order, in one of its own. The names of lanes are asked, which never change: a lane's row has many versions.
macro_rules! untold {
    () => {
        "(SELECT true FROM outbox_deliveries AS d
           WHERE d.event_id = e.event_id AND d.created_at >= e.created_at AND d.webhook_name = w.webhook_name
             AND (SELECT true FROM outbox_lane_keys AS k
                   WHERE k.endpoint_id = $1::uuid AND k.ordering_key IN (e.ordering_key, e.event_id::text) AND k.lane_id = d.lane_id)
           LIMIT 1) IS NULL"
    };
}

/// The event goes to the endpoint, by the rule that enqueuing goes by.
macro_rules! wanted {
    () => {
        "(SELECT true FROM outbox_matching_endpoints(e.event_type, e.aggregate_id, e.aggregate_name) AS m
           WHERE m.endpoint_id = $1::uuid LIMIT 1)"
    };
}

/// The event goes to the endpoint, and something of it was not told.
macro_rules! wanted_and_untold {
    () => {
        concat!(
            untold::wanted!(),
            " AND (SELECT true FROM ",
            untold::webhooks!(),
            " AS w WHERE ",
            untold::untold!(),
            " LIMIT 1)"
        )
    };
}

/// What was not told, as rows of `missing`: from `$3` on, and of the aggregate `$4` only, if one is named. It reads all of these
/// events.
macro_rules! missing {
    () => {
        concat!(
            "missing AS MATERIALIZED (
        SELECT e.event_type, e.aggregate_id, e.ordering_key, e.created_at
          FROM outbox_events AS e CROSS JOIN LATERAL ",
            untold::webhooks!(),
            " AS w
         WHERE e.created_at >= $3::timestamptz AND ($4::text IS NULL OR e.aggregate_id = $4) AND ",
            untold::wanted!(),
            " AND ",
            untold::untold!(),
            ")"
        )
    };
}

/// The names of the webhooks of the event for which the endpoint has a delivery, as an array.
macro_rules! enqueued_webhooks {
    () => {
        "ARRAY(SELECT d.webhook_name FROM outbox_deliveries AS d
                WHERE d.event_id = e.event_id AND d.created_at >= e.created_at
                  AND (SELECT true FROM outbox_lane_keys AS k
                        WHERE k.endpoint_id = $1::uuid AND k.ordering_key IN (e.ordering_key, e.event_id::text) AND k.lane_id = d.lane_id))"
    };
}

pub(super) use {enqueued_webhooks, missing, untold, wanted, wanted_and_untold, webhooks};
