-- A fragment that reads pending deliveries of one lane, with their headers and bodies. It needs the alias `c`, with the
-- lane's `lane_id` and its endpoint's `format`. claim.sql uses it, and so do the later reads of a claimed lane.
--
-- claim_statements.rs defines the placeholders:
-- {RANGE}            The condition on `d.seq` that selects the deliveries.
-- {BYTES_MAX}        The parameter with the maximum bytes of all bodies.
-- {HEADERS}, {BODY}  In the native format, no headers and the event's payload, unless that is erased. In any other, the
--                    rendering `b`.
-- {JOIN_RENDERING}   Finds `b` in outbox_bodies. The variant for native endpoints does not mention that table, which
--                    saves initializing its partitions.
-- {EVENT_FILTER}     Where event `e` is searched.
-- {DELIVERY_FILTER}  Where delivery `d` is searched.
--
-- The two filters choose between two searches:
--   Fast  Reads only the partitions from a given time, {NOT_BEFORE}, to an hour from now. Fetches the event at the ctid
--         in `d.event_place`, which costs one page and no index search. It omits a delivery whose event is older or has
--         moved. The caller sees the gap in `seq`, and repeats the read with the full search.
--   Full  Finds the event by its id. It has no upper time bound, because the clock may have been set back. It also
--         returns a delivery whose event is gone.
--
-- Partitioned tables must be joined here, and never be read in a scalar subquery or a WITH query. A claim rechecks a
-- lane that has changed concurrently. In PostgreSQL 18.6, such a subquery then searches the wrong partition for the
-- rest of the statement, and the worker would have to load every rendering again.
--
-- Returns the first deliveries whose bodies fit in {BYTES_MAX} together, and at least one, in no order. The steps are
-- numbered from the innermost query.
SELECT t.seq, t.delivery_id, t.event_id, t.event_type, t.aggregate_id, t.aggregate_name, t.webhook_name, t.replay,
       t.has_new_id, t.event_created_at, t.event_position, t.headers,
       -- A body that alone exceeds the limit is NULL. So is one that is erased or was not found. The worker then
       -- discards `headers`, and loads both once it has reserved the memory.
       CASE WHEN octet_length(t.body) <= {BYTES_MAX}::bigint THEN t.body END AS body,
       t.before
  FROM (
    -- 2. Add up the bytes of the bodies before each delivery.
    SELECT s.*, coalesce(sum(octet_length(s.body))
                         OVER (ORDER BY s.seq ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), 0) AS before
      FROM (
        -- 1. Read the deliveries. Dead letters (outbox_dlq) are subqueries rather than joins, so that they run only
        -- for replays.
        SELECT d.seq, d.delivery_id, d.event_id,
               -- A replay can outlive its event, whose type, name and position then come from the dead letter.
               coalesce(e.event_type,
                        CASE WHEN d.replay
                             THEN (SELECT q.event_type FROM outbox_dlq AS q WHERE q.delivery_id = d.delivery_id) END,
                        '') AS event_type,
               d.aggregate_id,
               coalesce(e.aggregate_name,
                        CASE WHEN d.replay
                             THEN (SELECT q.aggregate_name FROM outbox_dlq AS q
                                    WHERE q.delivery_id = d.delivery_id) END,
                        '') AS aggregate_name,
               d.webhook_name, d.replay, d.has_new_id, d.event_created_at,
               coalesce(e.position_in_call,
                        CASE WHEN d.replay
                             THEN (SELECT q.event_position FROM outbox_dlq AS q
                                    WHERE q.delivery_id = d.delivery_id) END,
                        0) AS event_position,
               -- A replay prefers the headers and the body of its dead letter, but never takes only one of them.
               coalesce(CASE WHEN d.replay
                             THEN (SELECT q.headers::text FROM outbox_dlq AS q
                                    WHERE q.delivery_id = d.delivery_id AND q.body IS NOT NULL) END,
                        {HEADERS}, '{}') AS headers,
               coalesce(CASE WHEN d.replay
                             THEN (SELECT q.body FROM outbox_dlq AS q WHERE q.delivery_id = d.delivery_id) END,
                        {BODY}) AS body
          FROM outbox_deliveries AS d
          -- LIMIT 1 forces one lookup per event. Otherwise a small partition would be scanned once per lane.
          LEFT JOIN LATERAL (SELECT * FROM outbox_events AS e
                              WHERE e.event_id = d.event_id AND e.created_at = d.event_created_at AND {EVENT_FILTER}
                              LIMIT 1) AS e ON true
          {JOIN_RENDERING}
         WHERE {DELIVERY_FILTER} AND d.lane_id = c.lane_id AND {RANGE}
      ) AS s
  ) AS t
 -- 3. Keep those that fit.
 WHERE t.before = 0 OR t.before + coalesce(octet_length(t.body), 0) <= {BYTES_MAX}
