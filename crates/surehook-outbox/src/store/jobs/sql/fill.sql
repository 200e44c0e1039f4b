-- Appends deliveries of the oldest missing events to some held lanes. This is the core of each step of a backfill, the
-- job that sends an endpoint stored events (backfill_step.rs). It also serves the lanes that a stopped job leaves held.
--
-- A lane is an endpoint's queue for one ordering key. While it is held, producers store their events but add no
-- deliveries to it. An event is missing if the endpoint wants it, and one of its webhooks has no delivery there.
--
-- The caller has locked the lanes, so nobody else appends to them. This statement only inserts deliveries. In the same
-- transaction, held_lanes::move_ends then advances each lane's `last_seq` and releases the complete lanes. A producer
-- that found a lane held has taken and released the same lock, so its event is visible here and cannot be missed.
--
-- $1  The endpoint.
-- $2  Its format.
-- $3  The lanes, in the order in which they are filled. $4, $5 and $6 have one element for each.
-- $4  The lane's ordering key.
-- $5  The position of the lane's last delivery, including those that this transaction has appended.
-- $6  The time at which the search starts. It is inclusive, because the last call can have stopped among events with
--     the same time. Those that it has enqueued are no longer missing, so none is enqueued twice.
-- $7  The exclusive end of the search, or NULL for no end. A step first passes the time at which the job was created,
--     and then NULL for the live events that have waited since.
-- $8  The most events for all lanes together. One event can become several deliveries.
--
-- {IS_WANTED}       Whether the endpoint subscribes to event `e`, and `e` is neither erased nor skipped as outdated by
--                   a newer event about its ref or pull request (fragments_is_wanted.sql).
-- {WEBHOOKS}        The webhooks of `e` in the endpoint's format, as rows of `webhook_name`. The native format has
--                   exactly one, and another format one for each stored rendering (fragments.rs).
-- {LACKS_DELIVERY}  Whether the endpoint has no delivery of webhook `w` of `e`, in any state (fragments.rs).
--
-- Returns one row for each lane that got an event, in the order of $3: its `index` in $3 from 0, its numbers of
-- `events` and `deliveries`, and the time `last_at` of its last event, which is its next $6.
--
-- If the events total less than $8, no lane has a missing event left in the range. Otherwise that is known only for the
-- lanes before the one in the last row.
WITH chosen AS MATERIALIZED (
    -- Step 1: choose the events. The search runs once, and both later steps read its result.
    SELECT l.nth, l.lane_id, l.last_seq,
           e.event_id, e.created_at, e.place, e.position_in_call, e.event_type, e.aggregate_id, e.ordering_key
      FROM unnest($3::bigint[], $4::text[], $5::bigint[], $6::timestamptz[])
           WITH ORDINALITY AS l (lane_id, key, last_seq, since, nth)
     -- No index has every event by its ordering key, so each lane needs two searches. They differ only in the first
     -- line of WHERE. Each reads its index by time, and stops at its own LIMIT.
     CROSS JOIN LATERAL (
           -- The events whose key is their aggregate, which is the default. Uses outbox_events_by_aggregate.
           (SELECT e.event_id, e.created_at, e.ctid AS place, e.position_in_call, e.event_type, e.aggregate_id,
                   e.ordering_key
              FROM outbox_events AS e
             WHERE e.aggregate_id = l.key AND e.ordering_key = e.aggregate_id
               AND e.created_at >= l.since AND e.created_at < coalesce($7::timestamptz, 'infinity')
               AND {IS_WANTED}
               -- Some webhook lacks a delivery. EXISTS would let the planner join whole partitions.
               AND (SELECT true FROM {WEBHOOKS} AS w WHERE {LACKS_DELIVERY} LIMIT 1)
             ORDER BY e.created_at, e.position_in_call, e.event_id LIMIT $8::bigint)
           UNION ALL
           -- The events with another key. The partial index outbox_events_by_key has only those.
           (SELECT e.event_id, e.created_at, e.ctid AS place, e.position_in_call, e.event_type, e.aggregate_id,
                   e.ordering_key
              FROM outbox_events AS e
             WHERE e.ordering_key = l.key AND e.ordering_key <> e.aggregate_id
               AND e.created_at >= l.since AND e.created_at < coalesce($7::timestamptz, 'infinity')
               AND {IS_WANTED}
               AND (SELECT true FROM {WEBHOOKS} AS w WHERE {LACKS_DELIVERY} LIMIT 1)
             ORDER BY e.created_at, e.position_in_call, e.event_id LIMIT $8::bigint)) AS e
     -- One lane is finished before the next gets an event. Events that were enqueued by one call share `created_at`,
     -- and `position_in_call` keeps their order.
     ORDER BY l.nth, e.created_at, e.position_in_call, e.event_id LIMIT $8::bigint
), enqueued AS (
    -- Step 2: insert a delivery for each missing webhook of those events.
    INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name,
                                   aggregate_id, created_at)
    SELECT e.lane_id,
           -- The positions continue the lane without a gap, in the order of the events.
           e.last_seq + row_number() OVER (
               PARTITION BY e.nth ORDER BY e.created_at, e.position_in_call, e.event_id, w.webhook_name),
           -- The id that a live delivery would have had: this is outbox_delivery_id, written out.
           outbox_uuid_v8(hash),
           -- `place` is the address of the event's row, a hint that saves workers an index lookup.
           e.event_id, e.created_at, e.place, w.webhook_name, e.aggregate_id,
           -- The subquery reads the clock once, so all rows get the same time and partition.
           (SELECT clock_timestamp())
      FROM chosen AS e
     CROSS JOIN LATERAL {WEBHOOKS} AS w
     -- In FROM, the hash is computed once per delivery, although outbox_uuid_v8 uses it three times.
     CROSS JOIN outbox_delivery_hash($1::uuid, e.event_id, w.webhook_name) AS hash
     -- A native event has one webhook, which step 1 found missing. In another format, some can have a delivery already.
     WHERE $2::text = 'native' OR {LACKS_DELIVERY}
    RETURNING lane_id
)
-- Step 3: count both by lane, without a join. A row of `counted` is an event if it has `nth`, and otherwise a delivery.
SELECT min(nth) - 1 AS index, count(nth) AS events, count(*) FILTER (WHERE nth IS NULL) AS deliveries,
       max(created_at) AS last_at
  FROM (SELECT lane_id, nth, created_at FROM chosen UNION ALL SELECT lane_id, NULL, NULL FROM enqueued) AS counted
 GROUP BY lane_id ORDER BY 1
