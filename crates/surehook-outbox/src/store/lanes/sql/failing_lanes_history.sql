-- Reads for how long a delivery has been failing.
--
-- $1, $2  The lane, and the delivery's position in it.
-- $3      The number of its recorded attempts.
-- $4      Whether the current attempt was rejected.
--
-- Returns no row if the attempts have expired, and otherwise:
--   failing_s           The seconds since its first attempt.
--   since_same_class_s  The seconds since its last attempt that was rejected, or was not, like the current one.
--   is_overtaken        Whether the receiver has accepted a later delivery.
--
-- The attempts of a blocking dead letter are numbered from one again when it is retried, so the newest of each number
-- counts.
SELECT extract(epoch FROM clock_timestamp() - earliest.started_at)::float8 AS failing_s,
       (SELECT extract(epoch FROM clock_timestamp() - started_at)::float8 FROM outbox_attempts
         WHERE lane_id = $1 AND seq = $2 AND attempt <= $3::bigint AND (outcome = 'strike') = $4
         ORDER BY attempt DESC, created_at DESC LIMIT 1) AS since_same_class_s,
       -- The order by `turn` finds the live version of the lane's row first.
       (SELECT overtaken_seq >= $2 FROM outbox_lanes
         WHERE lane_id = $1 ORDER BY turn DESC LIMIT 1) IS TRUE AS is_overtaken
  FROM (SELECT started_at FROM outbox_attempts WHERE lane_id = $1 AND seq = $2
         ORDER BY attempt, created_at DESC LIMIT 1) AS earliest
