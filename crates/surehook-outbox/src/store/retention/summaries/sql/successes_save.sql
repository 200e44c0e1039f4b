-- Stores the last success of each failing source in a page of attempts. Idempotent.
--
-- $1, $2  The page: the attempts from $1 to $2.
-- $3, $4  The endpoints and sources that have old dead letters.
INSERT INTO outbox_expired_successes AS s (endpoint_id, source, succeeded_at)
SELECT l.endpoint_id, e.source, max(a.started_at)
  FROM outbox_attempts AS a
 -- Each LIMIT 1 keeps its subquery a lookup.
 CROSS JOIN LATERAL (SELECT lane_id, endpoint_id FROM outbox_lanes WHERE lane_id = a.lane_id LIMIT 1) AS l
 CROSS JOIN LATERAL (SELECT event_id, event_created_at FROM outbox_deliveries
                      WHERE l.endpoint_id = ANY ($3::uuid[]) AND lane_id = l.lane_id AND seq = a.seq AND created_at < $2
                      LIMIT 1) AS d
 CROSS JOIN LATERAL (SELECT outbox_event_source(event_type, aggregate_id) AS source FROM outbox_events
                      WHERE event_id = d.event_id AND created_at = d.event_created_at LIMIT 1) AS e
 -- The duration selects the index outbox_attempts_by_time.
 WHERE a.duration_ms >= 0 AND a.created_at >= $1 AND a.created_at < $2 AND a.ends = 'published'
 GROUP BY 1, 2
HAVING (l.endpoint_id, e.source) IN (SELECT f.endpoint_id, f.source
                                       FROM unnest($3::uuid[], $4::text[]) AS f (endpoint_id, source))
    ON CONFLICT (endpoint_id, source) DO UPDATE SET succeeded_at = excluded.succeeded_at
 WHERE excluded.succeeded_at > s.succeeded_at
