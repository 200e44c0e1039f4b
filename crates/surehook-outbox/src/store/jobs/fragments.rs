//! SQL fragments that find an endpoint's missing deliveries, shared by counting and enqueuing. In all of them, `e` is a
//! row of `outbox_events`, `$1` is the endpoint and `$2` its format.
//!
//! `(SELECT true ... LIMIT 1)` replaces `EXISTS`, which the planner could turn into a join of whole partitions.

use surehook_runtime::{Fragment, fragment};

use crate::store::endpoints::scoped_events::{IN_SCOPES, IS_SELECTED};

/// The webhooks of `e` in the endpoint's format, as rows of `webhook_name`. The native format has one, which is named
/// after the event's type. Another format has one for each stored rendering, and so can have none.
pub(super) const WEBHOOKS: &str = "
    (SELECT e.event_type AS webhook_name WHERE $2::text = 'native'
     UNION ALL
     SELECT b.webhook_name FROM outbox_bodies AS b
      WHERE $2::text <> 'native' AND b.event_id = e.event_id AND b.created_at = e.created_at AND b.format = $2::text)";

/// True if the endpoint has no delivery of webhook `w` of `e` in any state, in either the key's lane or an unordered
/// lane. The bound on `d.created_at` skips older partitions. Reads `outbox_lane_keys`, which is never updated, because
/// a lane's row has many versions.
pub(super) const LACKS_DELIVERY: &str = "
    (SELECT true FROM outbox_deliveries AS d
      WHERE d.event_id = e.event_id AND d.created_at >= e.created_at AND d.webhook_name = w.webhook_name
        AND (SELECT true FROM outbox_lane_keys AS k
              WHERE k.endpoint_id = $1::uuid AND k.ordering_key IN (e.ordering_key, e.event_id::text)
                AND k.lane_id = d.lane_id)
      LIMIT 1) IS NULL";

/// The names of the webhooks of `e` for which the endpoint has a delivery, as an array. Each counts under both its
/// shared name and the name of a rendering for this endpoint alone.
pub(super) const ENQUEUED_WEBHOOKS: &str = "
    ARRAY(SELECT unnest(ARRAY[d.webhook_name, replace(d.webhook_name, ':' || $1::uuid, ''),
                              d.webhook_name || ':' || $1::uuid])
            FROM outbox_deliveries AS d
           WHERE d.event_id = e.event_id AND d.created_at >= e.created_at
             AND (SELECT true FROM outbox_lane_keys AS k
                   WHERE k.endpoint_id = $1::uuid AND k.ordering_key IN (e.ordering_key, e.event_id::text)
                     AND k.lane_id = d.lane_id))";

/// True if `e` matches the endpoint, and is neither erased nor hidden by `outdated::hide`.
pub(super) const IS_WANTED: Fragment =
    fragment!(include_str!("sql/fragments_is_wanted.sql"), PUSH_SUBJECT, EVENT_ORDER, IS_SELECTED);

/// The aggregate and ref of push `e`; NULL if its payload names no ref.
pub(super) const PUSH_SUBJECT: &str = "(e.aggregate_id || ' ' || outbox_push_ref(e.payload))";

/// A number that orders events `e` by time, and then by position. The factor leaves ten digits below the microseconds.
pub(super) const EVENT_ORDER: &str = "(extract(epoch FROM e.created_at) * 1e16 + e.position_in_call)";

/// A query for one row per missing delivery from time `$3`. Scans the events in the endpoint's scopes.
pub(super) const MISSING_DELIVERIES: Fragment = fragment!(
    "SELECT e.event_type, e.aggregate_id, e.ordering_key, e.created_at
       FROM {IN_SCOPES} AS e CROSS JOIN LATERAL {WEBHOOKS} AS w
      WHERE {IS_WANTED} AND {LACKS_DELIVERY}",
    IN_SCOPES,
    RANGE = "e.created_at >= $3::timestamptz",
    WEBHOOKS,
    LACKS_DELIVERY,
    IS_WANTED
);
