-- Reads the attempts after a cursor, in the order in which they were recorded.
--
-- $1 to $4  The cursor: the time, lane, position and number of the last attempt that was read.
-- $5        The exclusive end. The caller knows that no earlier attempt can still commit.
-- $6        One endpoint, or NULL for all.
-- $7        Some aggregates, or NULL for all.
-- $8        The most rows.
--
-- {ATTEMPT_COLUMNS}  The columns of an Attempt, without its body (operate/deliveries.rs).
--
-- Returns rows of RecordedAttempt, oldest first. An attempt is returned even if its delivery's row is missing.
SELECT {ATTEMPT_COLUMNS}, NULL::bytea AS response_body,
       a.created_at, a.delivery_id, l.endpoint_id, d.event_id, d.aggregate_id, d.webhook_name,
       (SELECT name FROM endpoints WHERE endpoint_id = l.endpoint_id) AS endpoint_name,
       (SELECT aggregate_name FROM outbox_events
         WHERE event_id = d.event_id AND created_at = d.event_created_at) AS aggregate_name
  -- OFFSET 0 sorts first, so that the joins run only until the limit is reached.
  FROM (SELECT attempt, outcome, ends, cause_code, status_code, error, started_at, duration_ms, worker,
               lane_id, seq, created_at, delivery_id
          FROM outbox_attempts
         -- `duration_ms >= 0` is always true, and selects the index outbox_attempts_by_time.
         WHERE created_at >= $1 AND created_at < $5 AND duration_ms >= 0
           AND (created_at, lane_id, seq, attempt) > ($1, $2, $3, $4)
         ORDER BY created_at, lane_id, seq, attempt OFFSET 0) AS a
 -- The order by `turn` makes outbox_lanes_turn start at the lane's newest row version.
 CROSS JOIN LATERAL (SELECT lane_id, endpoint_id FROM outbox_lanes WHERE lane_id = a.lane_id
                      ORDER BY turn DESC LIMIT 1) AS l
  LEFT JOIN LATERAL (SELECT event_id, event_created_at, aggregate_id, webhook_name FROM outbox_deliveries
                      WHERE lane_id = l.lane_id AND seq = a.seq LIMIT 1) AS d ON true
 WHERE ($6::uuid IS NULL OR l.endpoint_id = $6) AND ($7::text[] IS NULL OR d.aggregate_id = ANY ($7))
 ORDER BY a.created_at, a.lane_id, a.seq, a.attempt LIMIT $8
