-- Turns pending redeliveries into ordinary deliveries, which the worker then withholds.
--
-- $1  The ids of the deliveries.
WITH lane AS MATERIALIZED (
    -- Lock their lanes first. Skip a lane that a worker holds, because that may have read the delivery already.
    SELECT lane_id, done_seq FROM outbox_lanes
     WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_deliveries WHERE delivery_id = ANY ($1)))
       AND owner IS NULL
       FOR UPDATE SKIP LOCKED
), withdrawn AS (
    UPDATE outbox_deliveries AS d SET replay = false
      FROM lane AS l
     WHERE d.delivery_id = ANY ($1) AND d.lane_id = l.lane_id AND d.seq > l.done_seq AND d.replay
       -- The replay of a dead letter stays a replay.
       AND NOT EXISTS (SELECT FROM outbox_dlq AS q WHERE q.delivery_id = d.delivery_id)
    RETURNING d.lane_id, d.seq = l.done_seq + 1 AS is_head
)
-- A withdrawn head need not wait for its next retry. A parked lane stays parked.
UPDATE outbox_lanes SET ready_at = least(ready_at, clock_timestamp())
 WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM withdrawn WHERE is_head)) AND ready_at < 'infinity'
