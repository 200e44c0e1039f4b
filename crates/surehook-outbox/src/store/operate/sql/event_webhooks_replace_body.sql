-- Gives one endpoint's deliveries of a webhook a new rendering, and leaves the shared one to the other endpoints.
--
-- $1  The endpoint.
-- $2  The event's id.
-- $3  The endpoint's format.
-- $4  The webhook's shared name.
-- $5  Its name for this endpoint alone.
-- $6  The new body.
-- $7  The new headers, as JSON.
-- $8  The event's time.
WITH stored AS (
    -- Store the rendering beside the existing one. If there is none, as in the native format, nothing changes.
    INSERT INTO outbox_bodies (event_id, format, webhook_name, body, headers, created_at)
    SELECT event_id, format, $5::text, $6::bytea, $7::text::jsonb, created_at FROM outbox_bodies
     WHERE event_id = $2 AND created_at = $8 AND format = $3 AND webhook_name IN ($4::text, $5::text) LIMIT 1
        ON CONFLICT (event_id, format, webhook_name, created_at)
        DO UPDATE SET body = excluded.body, headers = excluded.headers
    RETURNING event_id
), moved AS (
    -- Point the endpoint's deliveries to it.
    UPDATE outbox_deliveries AS d SET webhook_name = $5
     WHERE d.event_id = $2 AND d.event_created_at = $8 AND d.webhook_name IN ($4, $5) AND EXISTS (SELECT FROM stored)
       -- The order by `turn` makes outbox_lanes_turn start at the lane's newest row version.
       AND (SELECT endpoint_id FROM outbox_lanes WHERE lane_id = d.lane_id ORDER BY turn DESC LIMIT 1) = $1
    RETURNING d.delivery_id
)
-- A dead letter has its own copy.
UPDATE outbox_dlq SET webhook_name = $5, body = $6, headers = $7::text::jsonb
 WHERE delivery_id = ANY (ARRAY(SELECT delivery_id FROM moved)) AND event_created_at = $8
