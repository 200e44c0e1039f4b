-- Copies a finished delivery to the end of its lane, and makes the lane due if it was idle.
--
-- $1  The lane, which the caller has locked.
-- $2  The delivery's position.
-- $3  The position of the copy: the lane's `last_seq` + 1.
-- $4  The id of the copy: the delivery's own, or a new one.
--
-- Affects one row, or none if the delivery or its event no longer exists.
WITH added AS (
    INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place,
                                   webhook_name, aggregate_id, replay, has_new_id, created_at)
    -- Under a new id it is not a replay: the receiver cannot have seen it, so a 409 must not count as success.
    SELECT d.lane_id, $3, $4, d.event_id, d.event_created_at, e.ctid,
           d.webhook_name, d.aggregate_id, d.delivery_id = $4, d.delivery_id <> $4, clock_timestamp()
      FROM outbox_deliveries AS d
      JOIN outbox_events AS e ON e.event_id = d.event_id AND e.created_at = d.event_created_at
     WHERE d.lane_id = $1 AND d.seq = $2
    RETURNING seq
)
UPDATE outbox_lanes SET last_seq = added.seq, ready_at = coalesce(ready_at, clock_timestamp())
  FROM added WHERE lane_id = $1
