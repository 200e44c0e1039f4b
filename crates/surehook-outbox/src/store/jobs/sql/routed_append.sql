-- Stores one webhook that the router has rendered, and appends its delivery to a locked lane. The caller advances the
-- lane's end.
--
-- $1  The event.
-- $2  The event's time.
-- $3  The webhook's name.
-- $4  The endpoint's format. The native format sends the payload, and stores no body.
-- $5  The headers, as JSON.
-- $6  The body, or NULL if it is the event's payload.
-- $7  The lane.
-- $8  The delivery's position in the lane.
-- $9  The endpoint.
--
-- Affects one row, or none if the event no longer exists.
WITH body AS (
    INSERT INTO outbox_bodies (event_id, created_at, webhook_name, format, headers, body)
    SELECT $1::uuid, $2::timestamptz, $3::text, $4::text, $5::text::jsonb,
           coalesce($6::bytea, (SELECT payload FROM outbox_events WHERE event_id = $1 AND created_at = $2))
     WHERE $4::text <> 'native'
    -- Another endpoint of the format may have stored the body already. Stored bytes win, because they may have been
    -- sent.
    ON CONFLICT DO NOTHING
)
INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name,
                               aggregate_id, created_at)
SELECT $7::bigint, $8::bigint, outbox_delivery_id($9::uuid, $1, $3), $1, $2, e.ctid, $3, e.aggregate_id,
       clock_timestamp()
  FROM outbox_events AS e WHERE e.event_id = $1 AND e.created_at = $2
