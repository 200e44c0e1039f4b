-- Groups a sample of undelivered webhooks by endpoint, source, class of ref and cause.
--
-- $1  The endpoints.
-- $2  The size of each endpoint's sample.
-- $3  This many of an endpoint's newest groups get the start of a payload. So does the one that has waited longest.
-- $4  The length of that start, in bytes.
--
-- {SAMPLE}  One row for each delivery (failures_pending.sql or failures_dead_letters.sql).
--
-- Returns a FailureGroup for each group, by endpoint and newest first.
WITH sourced AS (
    -- Step 1: classify each delivery. An endpoint whose sample is full may have further groups.
    SELECT endpoint_id, lane_id, seq, event_id, event_type, aggregate_id, aggregate_name, cause, reason, failed_at,
           tried_at, queued_at, waited, has_later, is_replaying, delivery_id,
           count(*) OVER (PARTITION BY endpoint_id) >= $2 AS is_partial,
           outbox_event_source(event_type, aggregate_id) AS source, is_repository,
           CASE WHEN is_repository AND cause IS NOT NULL THEN (
               SELECT outbox_ref_class(event_type, payload) FROM outbox_events
                WHERE event_id = failed.event_id AND created_at = failed.event_created_at LIMIT 1)
           END AS ref_class
      FROM ({SAMPLE}) AS failed, LATERAL (SELECT outbox_is_repository_event(event_type) AS is_repository) AS r
), latest AS (
    -- Step 2: keep each group's latest failure, with the totals of the group. Replays sort last, so the kept row is a
    -- replay only if all are.
    SELECT DISTINCT ON (endpoint_id, source, ref_class, cause)
           endpoint_id, source, ref_class, cause, lane_id, seq, event_id, event_type, aggregate_id, aggregate_name,
           reason, failed_at, queued_at, is_repository, is_replaying, is_partial, count(*) OVER same AS deliveries,
           delivery_id, max(tried_at) OVER same AS tried_at,
           min(queued_at) OVER same AS first_queued_at, bool_or(has_later) OVER same AS has_later,
           waited, min(failed_at - waited) OVER same AS failing_since
      FROM sourced
    WINDOW same AS (PARTITION BY endpoint_id, source, ref_class, cause)
     ORDER BY endpoint_id, source, ref_class, cause, is_replaying, failed_at DESC
)
-- Step 3: add the facts that are too expensive to read for each delivery.
SELECT endpoint_id, source, ref_class, cause, deliveries, event_type, aggregate_name, reason, began.at AS failed_at,
       tried_at, has_later, is_repository, is_replaying, is_partial, g.delivery_id,
       (SELECT state = 'paused' FROM endpoints WHERE endpoint_id = g.endpoint_id) IS TRUE AS is_paused,
       -- A receiver that responds with 429 is only slow for as long as it accepts other requests.
       extract(epoch FROM clock_timestamp() - greatest(failing_since, (
           SELECT last_success_at FROM endpoint_successes
            WHERE endpoint_id = g.endpoint_id AND g.cause = 'http_429')))::float8 AS failing_s,
       extract(epoch FROM clock_timestamp() - first_queued_at)::float8 AS age_s,
       CASE WHEN row_number() OVER (PARTITION BY endpoint_id ORDER BY cause IS NULL, g.failed_at DESC) <= $3
              OR row_number() OVER (PARTITION BY endpoint_id ORDER BY first_queued_at) = 1
            THEN (SELECT substr(payload, 1, $4) FROM outbox_events
                   WHERE event_id = g.event_id LIMIT 1) END AS payload_start,
       -- Compare the last three attempts, and those of their last minute, up to 20.
       (SELECT count(DISTINCT (a.status_code, a.cause)) > 1
          FROM (SELECT status_code, cause, started_at, row_number() OVER (ORDER BY attempt DESC) AS place
                  FROM outbox_attempts WHERE lane_id = g.lane_id AND seq = g.seq ORDER BY attempt DESC LIMIT 20) AS a
         WHERE a.place <= 3 OR a.started_at > g.tried_at - interval '1 minute') AS is_cause_changing,
       -- The last success before the failure. A lane that is behind because of failures has not recovered between them.
       CASE WHEN cause IS NULL OR waited > interval '0' THEN NULL
            -- A repository's earlier deliveries are in the same lane, unless the event has a lane of its own.
            WHEN is_repository AND seq > 1
             AND (SELECT ordering_key <> g.event_id::text FROM outbox_lanes WHERE lane_id = g.lane_id LIMIT 1) THEN (
                SELECT started_at FROM outbox_attempts
                 WHERE lane_id = g.lane_id AND seq BETWEEN g.seq - 100 AND g.seq - 1 AND ends = 'published'
                 ORDER BY seq DESC LIMIT 1)
            -- Otherwise search the source's earlier events, from the endpoint's last success backwards, and take the
            -- latest of the first three successes. OFFSET 0 and LIMIT 1 keep the joins index lookups in that order.
            ELSE (
                SELECT max(started_at) FROM (
                    SELECT a.started_at
                      FROM (SELECT d.lane_id, d.seq
                              FROM (SELECT least(g.queued_at, last_success_at + interval '2 seconds') AS at
                                      FROM endpoint_successes WHERE endpoint_id = g.endpoint_id) AS newest
                             CROSS JOIN LATERAL (
                                       (SELECT event_id FROM outbox_events
                                         WHERE g.is_repository AND aggregate_id = g.aggregate_id
                                           AND created_at <= newest.at
                                         ORDER BY created_at DESC LIMIT 100)
                                       UNION ALL
                                       (SELECT event_id FROM outbox_events
                                         -- The collation and octet_length only select the index outbox_events_by_type.
                                         WHERE NOT g.is_repository AND event_type COLLATE "C" = g.event_type
                                           AND octet_length(event_type) > 0 AND created_at <= newest.at
                                         ORDER BY created_at DESC LIMIT 5000)) AS e
                              LEFT JOIN LATERAL (SELECT lane_id, seq FROM outbox_deliveries
                                                  WHERE event_id = e.event_id OFFSET 0) AS d ON true
                             -- Most deliveries can belong to other endpoints, so all groups share a budget.
                             LIMIT greatest(5000 / (SELECT count(*) FROM latest), 50)) AS d
                     -- The order by `turn` makes outbox_lanes_turn start at the lane's newest row version.
                     CROSS JOIN LATERAL (SELECT endpoint_id FROM outbox_lanes WHERE lane_id = d.lane_id
                                          ORDER BY turn DESC LIMIT 1) AS l
                     CROSS JOIN LATERAL (SELECT started_at FROM outbox_attempts
                                          WHERE l.endpoint_id = g.endpoint_id AND lane_id = d.lane_id AND seq = d.seq
                                            AND ends = 'published' LIMIT 1) AS a
                     WHERE a.started_at < began.at LIMIT 3) AS successes) END AS worked_at,
       -- The same, among the attempts that retention has removed. Those without a summary count as a success.
       (SELECT max(s.succeeded_at)
          FROM (SELECT succeeded_at FROM outbox_expired_successes WHERE endpoint_id = g.endpoint_id AND source = g.source
                UNION ALL
                SELECT unsummarized_until FROM outbox_retention) AS s
         WHERE g.cause IS NOT NULL AND (g.waited > interval '0') IS NOT TRUE
           AND s.succeeded_at < began.at) AS expired_success_at
  FROM latest AS g,
       -- The failure began with the delivery's first attempt, if that is still stored.
       least(g.failed_at, (SELECT started_at FROM outbox_attempts WHERE lane_id = g.lane_id AND seq = g.seq
                            ORDER BY attempt LIMIT 1)) AS began (at)
 ORDER BY endpoint_id, g.failed_at DESC, source, cause
