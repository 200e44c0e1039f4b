-- Reads the latest failure of some deliveries.
--
-- $1  The ids of the deliveries.
--
-- Returns one row for each delivery that has had a failure, even if it has succeeded since.
SELECT id, latest.cause, latest.cause_code, latest.status_code, latest.error, latest.response_headers
  FROM unnest($1::uuid[]) AS id, LATERAL (
       -- The latest attempt with an error, unless it ended the delivery in another way, as a skip does.
       (SELECT outbox_failure_cause(a.cause, a.status_code, a.outcome <> 'not_sent', a.error) AS cause,
               a.cause_code, a.status_code, a.error, a.response_headers, 1 AS rank
          FROM outbox_deliveries AS d JOIN outbox_attempts AS a ON a.lane_id = d.lane_id AND a.seq = d.seq
         WHERE d.delivery_id = id AND a.error IS NOT NULL AND coalesce(a.ends, 'failed') = 'failed'
         ORDER BY a.created_at DESC, a.seq DESC, a.attempt DESC LIMIT 1)
       UNION ALL
       -- The dead letter outlives the attempts. Its rank makes it count only if they have expired.
       SELECT cause, cause_code, last_status_code, last_error, NULL, 2 FROM outbox_dlq
        WHERE delivery_id = id AND last_error IS NOT NULL
       ORDER BY rank LIMIT 1) AS latest
