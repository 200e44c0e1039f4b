-- Lists the outbox's current problems. It runs every few seconds, so it skips idle endpoints and reads a bounded sample
-- of the others.
--
-- $1  The seconds after which a pending delivery is a problem.
-- $2  The seconds after which a lost worker is a problem.
--
-- Returns one `Problem` per row. Each branch of the final UNION finds one kind.
WITH RECURSIVE busy AS (
    -- `busy`, `dead` and `replaying` list the endpoints that have such rows, and a final NULL. Each step jumps to the
    -- next endpoint in the index that has its order: outbox_lanes_ready, outbox_dlq_counts or outbox_dlq_replaying.
    (SELECT endpoint_id FROM outbox_lanes WHERE ready_at IS NOT NULL ORDER BY endpoint_id, ready_at LIMIT 1)
    UNION ALL
    SELECT (SELECT endpoint_id FROM outbox_lanes WHERE ready_at IS NOT NULL AND endpoint_id > p.endpoint_id
             ORDER BY endpoint_id, ready_at LIMIT 1)
      FROM busy AS p WHERE p.endpoint_id IS NOT NULL
), dead AS (
    (SELECT endpoint_id FROM outbox_dlq WHERE state = 'dead' AND NOT is_outdated ORDER BY endpoint_id, cause LIMIT 1)
    UNION ALL
    SELECT (SELECT endpoint_id FROM outbox_dlq WHERE state = 'dead' AND NOT is_outdated AND endpoint_id > p.endpoint_id
             ORDER BY endpoint_id, cause LIMIT 1)
      FROM dead AS p WHERE p.endpoint_id IS NOT NULL
), replaying AS (
    (SELECT endpoint_id FROM outbox_dlq WHERE state = 'replaying' AND NOT is_outdated ORDER BY endpoint_id LIMIT 1)
    UNION ALL
    SELECT (SELECT endpoint_id FROM outbox_dlq
             WHERE state = 'replaying' AND NOT is_outdated AND endpoint_id > p.endpoint_id
             ORDER BY endpoint_id LIMIT 1)
      FROM replaying AS p WHERE p.endpoint_id IS NOT NULL
), served AS NOT MATERIALIZED (
    -- Endpoints that receive only alerts are ignored, so that an alert never causes another. This and the next two are
    -- not materialized, so that each use can look up a single endpoint.
    SELECT endpoint_id, name, state, state_reason, gone_reason, owner FROM endpoints
     WHERE state <> 'removed' AND event_types IS DISTINCT FROM ARRAY['surehook.alert']
), watched AS NOT MATERIALIZED (
    -- The faults of an endpoint with an owner are not the operator's to fix.
    SELECT endpoint_id, name, state, state_reason, gone_reason FROM served WHERE owner IS NULL
), responses AS NOT MATERIALIZED (
    -- The end of a message, with the status of the latest failed attempt. NULL if that had no response.
    SELECT w.endpoint_id, (
               SELECT '; the last response was HTTP ' || (
                          SELECT a.status_code FROM outbox_attempts AS a
                           WHERE a.lane_id = l.lane_id AND a.seq = l.done_seq + 1
                           ORDER BY a.attempt DESC LIMIT 1)
                 FROM (SELECT lane_id, done_seq, last_error, updated_at FROM outbox_lanes
                        WHERE endpoint_id = w.endpoint_id AND ready_at IS NOT NULL
                        ORDER BY ready_at DESC LIMIT 100) AS l
                WHERE last_error IS NOT NULL ORDER BY updated_at DESC LIMIT 1) AS last
      FROM endpoints AS w
), staged AS (
    SELECT event_type, aggregate_id, aggregate_name, staged_at FROM outbox_staged_events ORDER BY staged_id LIMIT 100
), waiting AS (
    -- Since when each endpoint has had work. The sample is the 100 lanes due first, the 100 due last, which are blocked
    -- or backing off, and the 100 oldest events that await fan-out.
    SELECT w.endpoint_id, outbox_oldest_head(array_agg(l.lane_id), array_agg(l.done_seq)) AS since FROM busy AS w
     CROSS JOIN LATERAL ((SELECT x.lane_id, x.done_seq FROM outbox_lanes AS x
                           WHERE x.endpoint_id = w.endpoint_id AND x.ready_at IS NOT NULL ORDER BY x.ready_at LIMIT 100)
                          UNION
                         (SELECT x.lane_id, x.done_seq FROM outbox_lanes AS x
                           WHERE x.endpoint_id = w.endpoint_id AND x.ready_at IS NOT NULL
                           ORDER BY x.ready_at DESC LIMIT 100)) AS l
     GROUP BY w.endpoint_id
    UNION ALL
    SELECT m.endpoint_id, s.staged_at
      FROM staged AS s, outbox_matching_endpoints(s.event_type, s.aggregate_id, s.aggregate_name) AS m
     WHERE s.staged_at < now() - $1 * interval '1 second'
)
-- Dead letters, counted up to 1,001. The problem lasts until their replays are delivered.
SELECT 'dead_letters' AS kind, w.endpoint_id::text AS subject, w.name AS name, q.letters = 0 AS is_recovering,
       CASE q.letters WHEN 0 THEN format('endpoint %s has replayed dead letters that are not delivered yet', w.name)
       ELSE format('endpoint %s has %s (%s); the latest failed at %s', w.name,
                   CASE q.letters WHEN 1 THEN '1 dead letter' WHEN 1001 THEN 'more than 1000 dead letters'
                        ELSE q.letters || ' dead letters' END,
                   q.reasons, concat(to_char(q.last_at AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI'), ' UTC', (
                       SELECT ' with HTTP ' || last_status_code FROM outbox_dlq
                        WHERE endpoint_id = w.endpoint_id AND state = 'dead' AND failed_at = q.last_at LIMIT 1))) END
         AS details
  FROM (SELECT endpoint_id FROM dead UNION SELECT endpoint_id FROM replaying) AS f
  JOIN watched AS w ON w.endpoint_id = f.endpoint_id
 CROSS JOIN LATERAL (
           SELECT count(*) AS letters, string_agg(DISTINCT reason, ', ') AS reasons, max(failed_at) AS last_at
             FROM (SELECT reason, failed_at FROM outbox_dlq
                    WHERE endpoint_id = f.endpoint_id AND state = 'dead' AND NOT is_outdated
                    ORDER BY failed_at DESC LIMIT 1001) AS x
       ) AS q
UNION ALL
-- An endpoint that was paused because it responded with 410.
SELECT 'endpoint_gone', endpoint_id::text, name, false, format('endpoint %s is paused: %s', name, state_reason)
  FROM watched WHERE state = 'paused' AND state_reason = gone_reason
UNION ALL
-- A circuit that stays open.
SELECT 'circuit_open', w.endpoint_id::text, w.name, false,
       format('endpoint %s has been unavailable since %s; deliveries wait until a probe succeeds%s', w.name,
              to_char(min(o.opened_at) AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI') || ' UTC',
              (SELECT r.last FROM responses AS r WHERE r.endpoint_id = w.endpoint_id))
  -- OFFSET 0 makes the planner start from the open circuits, and look up the endpoint of each.
  FROM (SELECT endpoint_id, worker_id, opened_at, updated_at FROM outbox_windows
         WHERE opened_at IS NOT NULL OFFSET 0) AS o
 CROSS JOIN LATERAL (SELECT endpoint_id, name FROM watched
                      WHERE endpoint_id = o.endpoint_id AND state = 'active' OFFSET 0) AS w
  JOIN outbox_workers AS k ON k.worker_id = o.worker_id
 -- An open circuit counts from the failures that led to it, and waits for their fresh attempt. A delivery that had been
 -- failing for longer has its own page.
 WHERE least(o.opened_at, (
           SELECT min(a.started_at)
             FROM (SELECT lane_id, done_seq FROM outbox_lanes WHERE endpoint_id = o.endpoint_id AND ready_at IS NOT NULL
                    ORDER BY ready_at LIMIT 100) AS l
            CROSS JOIN LATERAL (SELECT started_at FROM outbox_attempts
                                 WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 AND attempt = 1
                                   AND outcome <> 'gone'
                                   AND started_at > o.opened_at - interval '90 seconds' LIMIT 1) AS a
       )) < clock_timestamp() - interval '65 seconds'
   -- The circuit is ignored if another worker has succeeded since it opened, either recently or after the circuit's own
   -- worker last sent a request.
   AND NOT EXISTS (SELECT FROM endpoint_successes AS s
                    WHERE s.endpoint_id = o.endpoint_id AND s.last_success_at > o.opened_at
                      AND s.last_success_at > least(o.updated_at, clock_timestamp() - interval '2 minutes'))
 GROUP BY w.endpoint_id, w.name
UNION ALL
-- A delivery that has been pending for too long.
SELECT 'oldest_pending', w.endpoint_id::text, w.name, false,
       format('endpoint %s has had a delivery pending since %s%s', w.name,
              to_char(x.since AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI') || ' UTC',
              CASE w.state WHEN 'paused' THEN '; the endpoint is paused, and delivery is stopped until you resume it'
                           ELSE (SELECT r.last FROM responses AS r WHERE r.endpoint_id = w.endpoint_id) END)
  FROM watched AS w JOIN (SELECT endpoint_id, min(since) AS since FROM waiting GROUP BY endpoint_id) AS x
    ON x.endpoint_id = w.endpoint_id
 WHERE x.since < clock_timestamp() - $1 * interval '1 second'
UNION ALL
-- A late fan-out is the operator's problem even if the events are for endpoints with an owner.
SELECT 'oldest_pending', 'outbox', min(w.name), false,
       format('published events have awaited fan-out since %s',
              to_char(min(s.staged_at) AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI') || ' UTC')
  FROM staged AS s, outbox_matching_endpoints(s.event_type, s.aggregate_id, s.aggregate_name) AS m
  JOIN served AS w ON w.endpoint_id = m.endpoint_id
 WHERE s.staged_at < now() - $1 * interval '1 second' AND w.owner IS NOT NULL HAVING count(*) > 0
UNION ALL
SELECT 'workers_away', 'outbox', '', false, 'deliveries are due, and no worker has been alive for 30 seconds'
 WHERE EXISTS (SELECT 1 FROM busy AS b
                WHERE (SELECT state FROM served WHERE endpoint_id = b.endpoint_id) = 'active'
                  AND (SELECT min(ready_at) FROM outbox_lanes
                        WHERE endpoint_id = b.endpoint_id AND ready_at IS NOT NULL)
                      < clock_timestamp() - interval '30 seconds'
               UNION ALL SELECT 1 FROM staged WHERE staged_at < clock_timestamp() - interval '30 seconds')
   AND NOT EXISTS (SELECT 1 FROM outbox_workers WHERE heartbeat_at > clock_timestamp() - interval '30 seconds')
UNION ALL
SELECT 'worker_stuck', worker_id::text, node, false,
       format('worker %s is running, but its %s loop is stalled or keeps failing', node, stalled)
  FROM outbox_workers WHERE stalled IS NOT NULL
UNION ALL
-- A lost worker, unless it has returned, or another has since started on its host.
SELECT 'worker_stuck', l.worker_id::text, l.node, false,
       format('worker %s has sent no heartbeat since %s; other workers took over its lanes', l.node,
              to_char(l.heartbeat_at AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI') || ' UTC')
  FROM outbox_workers_lost AS l
 WHERE l.lost_at < clock_timestamp() - $2 * interval '1 second'
   AND NOT EXISTS (SELECT FROM outbox_workers AS w
                    WHERE w.worker_id = l.worker_id
                       OR (split_part(w.node, ' (process ', 1) = split_part(l.node, ' (process ', 1)
                           AND w.started_at >= l.heartbeat_at))
