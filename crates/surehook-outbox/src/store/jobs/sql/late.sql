-- Checks whether a backfill would send an event after a newer one of its lane, at an endpoint that needs no router.
--
-- $1  The endpoint.
-- $2  Its format.
-- $3  The inclusive start of the backfill.
-- $4  The ordering keys of the lanes.
-- $5  For each, the time of the newest event that has a delivery in the lane.
--
-- {IS_WANTED}       Whether the endpoint subscribes to event `e`, and `e` is neither erased nor outdated
--                   (fragments_is_wanted.sql).
-- {WEBHOOKS}        The webhooks of `e` in the endpoint's format, as rows of `webhook_name` (fragments.rs).
-- {LACKS_DELIVERY}  Whether the endpoint has no delivery of webhook `w` of `e`, in any state (fragments.rs).
--
-- Returns one empty row if an older event is missing. With EXISTS in place of `SELECT true ... LIMIT 1`, the planner
-- could join whole partitions.
SELECT FROM unnest($4::text[], $5::timestamptz[]) AS n (ordering_key, newest_at)
 -- The events whose key is their aggregate, through outbox_events_by_aggregate.
 WHERE (SELECT true FROM outbox_events AS e
         WHERE e.aggregate_id = n.ordering_key AND e.ordering_key = e.aggregate_id
           AND e.created_at >= $3::timestamptz AND e.created_at < n.newest_at
           AND {IS_WANTED} AND (SELECT true FROM {WEBHOOKS} AS w WHERE {LACKS_DELIVERY} LIMIT 1)
         LIMIT 1)
    -- The events with another key, through outbox_events_by_key.
    OR (SELECT true FROM outbox_events AS e
         WHERE e.ordering_key = n.ordering_key AND e.ordering_key <> e.aggregate_id
           AND e.created_at >= $3::timestamptz AND e.created_at < n.newest_at
           AND {IS_WANTED} AND (SELECT true FROM {WEBHOOKS} AS w WHERE {LACKS_DELIVERY} LIMIT 1)
         LIMIT 1)
 LIMIT 1
