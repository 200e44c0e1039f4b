-- Relates one event to every endpoint that exists or has a delivery of it.
--
-- $1  The event.
-- $2  Its creation time. Earlier partitions are not searched for the event.
--
-- Returns one JSON array of `EndpointMatch`, by name, with the endpoints in scope first.
WITH sent AS MATERIALIZED (
    -- The event's deliveries. This and `scoped` are materialized, so that they run once and not for each endpoint.
    SELECT endpoint_id,
           json_agg(json_build_object('delivery_id', delivery_id, 'webhook_name', webhook_name, 'status', status)
                    ORDER BY seq) AS deliveries
      FROM outbox_status WHERE event_id = $1 GROUP BY endpoint_id
), recorded AS (
    SELECT event_type, aggregate_id, aggregate_name, ordering_key, created_at, routes, false AS is_staged
      FROM outbox_events WHERE event_id = $1 AND created_at >= $2 ORDER BY created_at LIMIT 1
), event AS (
    -- An event that is not recorded may still await fan-out.
    SELECT event_type, aggregate_id, aggregate_name, ordering_key, created_at, routes, is_staged FROM recorded
    UNION ALL
    SELECT event_type, aggregate_id, aggregate_name, ordering_key, staged_at, NULL, true FROM outbox_staged_events
     WHERE event_id = $1
    LIMIT 1
), scoped AS MATERIALIZED (
    -- The endpoints whose scopes include the event today.
    SELECT s.endpoint_id FROM event AS e, outbox_scoped_endpoints(e.aggregate_id, e.aggregate_name) AS s
     WHERE e.event_type <> 'RepositoryPushed' OR NOT outbox_scope_omits_pushes(s.endpoint_id)
), matches AS (
    SELECT p.endpoint_id, p.name, coalesce(s.deliveries, '[]') AS deliveries,
           e.routes -> p.endpoint_id::text ->> 'reason' AS recorded_reason,
           -- A removed endpoint is listed only if it has a delivery, so it was in scope.
           p.state = 'removed' OR p.endpoint_id IN (SELECT endpoint_id FROM scoped) AS is_in_scope,
           outbox_subscribes_to(p.event_types, p.format, e.event_type) AS is_subscribed,
           p.created_at > e.created_at AS is_newer, e.is_staged,
           -- A held lane delays the events since the start of its hold, or of a running backfill's range.
           EXISTS (SELECT FROM outbox_lanes AS l
                    WHERE l.endpoint_id = p.endpoint_id AND l.ordering_key = e.ordering_key AND l.held_since IS NOT NULL
                      AND e.created_at >= least(l.held_since, j.since)) AS is_lane_held
      FROM event AS e CROSS JOIN endpoints AS p
      LEFT JOIN sent AS s ON s.endpoint_id = p.endpoint_id
      LEFT JOIN outbox_jobs AS j ON j.endpoint_id = p.endpoint_id AND j.kind = 'backfill' AND j.state = 'running'
     WHERE p.state <> 'removed' OR s.deliveries IS NOT NULL
)
SELECT coalesce(json_agg(matches ORDER BY NOT is_in_scope, name), '[]')::text FROM matches
