-- A sample for failures_groups.sql: the first pending delivery of each lane that has work.
--
-- $1  The endpoints.
-- $2  The most lanes of each endpoint.
--
-- {WAITED_FOR_RETRIES}  How long it has waited for the retries of earlier deliveries (failures_waited_for_retries.sql).
--
-- `cause` and `tried_at` are NULL if no attempt has failed. LIMIT 1 keeps each lateral join an index lookup per lane.
SELECT p.id AS endpoint_id, l.lane_id, l.done_seq + 1 AS seq, d.event_id, d.event_created_at, e.event_type,
       d.aggregate_id, e.aggregate_name, a.cause, NULL::text AS reason, a.started_at AS tried_at,
       -- `first_tried_at` can be later than the first attempt, because it measures `max_age`.
       coalesce(least(l.first_tried_at,
                      (SELECT x.started_at FROM outbox_attempts AS x
                        WHERE x.lane_id = l.lane_id AND x.seq = l.done_seq + 1 AND l.first_tried_at IS NOT NULL
                        ORDER BY x.attempt LIMIT 1)), d.created_at) AS failed_at,
       d.created_at AS queued_at, l.last_seq > l.done_seq + 1 AS has_later, false AS is_replaying,
       d.delivery_id, {WAITED_FOR_RETRIES} AS waited
  FROM unnest($1::uuid[]) AS p (id)
 -- The lanes that are due last are blocked or backing off.
 CROSS JOIN LATERAL (SELECT lane_id, done_seq, last_seq, first_tried_at, last_error FROM outbox_lanes
                      WHERE endpoint_id = p.id AND ready_at IS NOT NULL ORDER BY ready_at DESC LIMIT $2) AS l
 CROSS JOIN LATERAL (SELECT delivery_id, event_id, event_created_at, aggregate_id, created_at FROM outbox_deliveries
                      WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 LIMIT 1) AS d
 CROSS JOIN LATERAL (SELECT event_type, aggregate_name FROM outbox_events
                      WHERE event_id = d.event_id AND created_at = d.event_created_at LIMIT 1) AS e
  -- The latest attempt, if the delivery has failed.
  LEFT JOIN LATERAL (
           SELECT coalesce(x.cause_code,
                           outbox_failure_cause(x.cause, x.status_code, x.outcome <> 'not_sent', x.error)) AS cause,
                  x.started_at
             FROM outbox_attempts AS x
            WHERE x.lane_id = l.lane_id AND x.seq = l.done_seq + 1 AND l.last_error IS NOT NULL
            ORDER BY x.attempt DESC LIMIT 1) AS a ON true
