-- Ends the first pending deliveries of a locked lane without a request.
--
-- $1  The lane.
-- $2  The positions that they had before they moved to its front.
-- $3  The error, for people.
-- $4  How they end: skipped or failed.
-- $5  The EndReason of a skip.
--
-- Returns their ids.
INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, error, started_at, duration_ms,
                             created_at, cause, cause_code)
SELECT l.lane_id, d.seq,
       -- Only the former head has had attempts.
       CASE WHEN ($2::bigint[])[d.seq - l.done_seq] = l.done_seq + 1 THEN l.attempts ELSE 0 END,
       d.delivery_id, 'not_sent', $4::text, $3, t, 0, t, CASE WHEN $4::text = 'failed' THEN 'not_sent' END, $5
  FROM outbox_lanes AS l, clock_timestamp() AS t,
       LATERAL (SELECT seq, delivery_id FROM outbox_deliveries
                 WHERE lane_id = l.lane_id AND seq > l.done_seq AND seq <= l.done_seq + cardinality($2::bigint[])
                OFFSET 0) AS d
 WHERE l.lane_id = $1
RETURNING delivery_id
