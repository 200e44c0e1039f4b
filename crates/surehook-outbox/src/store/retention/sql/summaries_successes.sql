-- Stores the last expired success of each source that has old dead letters at an endpoint, and deletes those of the
-- sources without dead letters. Idempotent.
--
-- $1  The end of the expired partitions.
-- $2  Attempts from this time on are kept.
WITH failing AS MATERIALIZED (
    SELECT endpoint_id, outbox_event_source(event_type, aggregate_id) AS source, min(event_created_at) AS since
      FROM outbox_dlq WHERE state IN ('dead', 'replaying') AND NOT is_outdated GROUP BY 1, 2
), forgotten AS (
    DELETE FROM outbox_expired_successes AS s
     WHERE NOT EXISTS (SELECT FROM failing AS f WHERE f.endpoint_id = s.endpoint_id AND f.source = s.source)
)
INSERT INTO outbox_expired_successes AS s (endpoint_id, source, succeeded_at)
SELECT f.endpoint_id, f.source, max(a.started_at)
  FROM failing AS f
  JOIN outbox_lanes AS l ON l.endpoint_id = f.endpoint_id
  JOIN outbox_deliveries AS d ON d.lane_id = l.lane_id AND d.created_at < $1
  JOIN outbox_events AS e ON e.event_id = d.event_id AND e.created_at < $1
  JOIN outbox_attempts AS a ON a.lane_id = d.lane_id AND a.seq = d.seq AND a.created_at < $2
 -- The subquery is evaluated first, so no partition is read without an old dead letter.
 WHERE EXISTS (SELECT FROM failing WHERE since < $2)
   AND f.since < $2 AND a.ends = 'published' AND outbox_event_source(e.event_type, e.aggregate_id) = f.source
 GROUP BY 1, 2
    ON CONFLICT (endpoint_id, source) DO UPDATE SET succeeded_at = excluded.succeeded_at
 WHERE excluded.succeeded_at > s.succeeded_at
