-- Stores as codes why a delivery was skipped and why a lane waits, so that no reader compares their sentences. No existing
-- row is rewritten: outbox_end_reason classifies the skips of earlier releases.

-- A skip is no failure, so its reason stops being the last error once the delivery is sent again. Replacing a view resets
-- its options, so they are set again.
DO $$
DECLARE
    options text := (SELECT array_to_string(reloptions, ', ') FROM pg_class WHERE oid = 'outbox_status'::regclass);
BEGIN
CREATE OR REPLACE VIEW outbox_status AS
SELECT d.event_id, d.aggregate_id, e.event_type, ep.url AS webhook_url,
       CASE WHEN d.seq > l.done_seq AND l.ready_at < 'infinity' THEN 'pending' -- also a dead head that was started afresh
            WHEN ended.ends IS NOT NULL THEN ended.ends
            WHEN d.seq <= l.done_seq THEN 'cancelled'
            ELSE 'pending' END AS status,
       (SELECT count(*) FROM outbox_deliveries AS place JOIN outbox_attempts AS a ON a.lane_id = place.lane_id AND a.seq = place.seq
         WHERE place.delivery_id = d.delivery_id AND a.outcome <> 'not_sent')::integer AS attempts,
       (SELECT a.error FROM outbox_deliveries AS place JOIN outbox_attempts AS a ON a.lane_id = place.lane_id AND a.seq = place.seq
         WHERE place.delivery_id = d.delivery_id AND a.error IS NOT NULL
           AND (a.ends IS DISTINCT FROM 'skipped' OR (a.lane_id = d.lane_id AND a.seq = d.seq))
         ORDER BY a.created_at DESC LIMIT 1) AS last_error,
       d.created_at,
       CASE WHEN ended.ends = 'published' THEN ended.created_at END AS published_at,
       d.delivery_id, d.webhook_name, ep.endpoint_id, ep.name AS endpoint_name, e.aggregate_name,
       d.lane_id, d.seq, d.replay,
       (d.seq = l.done_seq + 1) AS is_head,
       CASE WHEN d.seq = l.done_seq + 1 AND l.owner IS NULL THEN l.ready_at END AS next_attempt_at
  FROM outbox_deliveries AS d
  JOIN outbox_lanes AS l ON l.lane_id = d.lane_id
  JOIN endpoints AS ep ON ep.endpoint_id = l.endpoint_id
  LEFT JOIN outbox_events AS e ON e.event_id = d.event_id AND e.created_at = d.event_created_at
  LEFT JOIN LATERAL (SELECT a.ends, a.created_at FROM outbox_attempts AS a
                      WHERE a.lane_id = d.lane_id AND a.seq = d.seq AND a.ends IS NOT NULL AND a.created_at >= d.created_at
                      ORDER BY a.created_at DESC LIMIT 1) AS ended ON true
 WHERE NOT EXISTS (SELECT 1 FROM outbox_deliveries AS newer
                    WHERE newer.delivery_id = d.delivery_id AND newer.lane_id = d.lane_id AND newer.seq > d.seq);
    IF options <> '' THEN
        EXECUTE format('ALTER VIEW outbox_status SET (%s)', options);
    END IF;
END $$;

COMMENT ON COLUMN outbox_attempts.cause_code IS
    'A more precise code for cause, such as connection_refused or certificate_expired. For a skip, its reason: left_to_forge, withheld_by_gate, stale_alert, operator or foreign_event. Releases up to 0.12.0 store withheld for the first two, and nothing for the others. NULL if none is known.';

ALTER TABLE outbox_lanes ADD COLUMN wait_code text;
COMMENT ON COLUMN outbox_lanes.wait_code IS
    'The code of last_error, such as slow_database, if that says why a worker postponed the head without a request. Releases up to 0.12.0 do not set it.';

CREATE FUNCTION outbox_end_lane_wait() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER outbox_lanes_end_wait BEFORE UPDATE OF last_error ON outbox_lanes FOR EACH ROW
    WHEN (NEW.wait_code = OLD.wait_code AND NEW.last_error IS DISTINCT FROM OLD.last_error)
    EXECUTE FUNCTION outbox_end_lane_wait();
