-- Counts the attempts of a period by minute and endpoint.
--
-- {FROM}   The inclusive start.
-- {UNTIL}  The exclusive end.
--
-- Returns `minute`, `endpoint_id`, a `key` of outbox_statistics.counts, and a number `n`. A key can have several rows.
SELECT minute, endpoint_id, key, n FROM (
    -- The order by `turn` makes outbox_lanes_turn start at the lane's newest row version.
    SELECT minute, (SELECT endpoint_id FROM outbox_lanes WHERE lane_id = a.lane_id ORDER BY turn DESC LIMIT 1), ends,
           bin, sum(n) AS n
      -- Count by lane first, so that the endpoint is read once per group and not per attempt.
      FROM (SELECT date_bin('1 minute', created_at, 'epoch') AS minute, lane_id, ends,
                   -- Durations have logarithmic bins that are about 13% apart. 0.01 avoids the logarithm of zero.
                   CASE WHEN outcome <> 'not_sent' THEN round(ln(duration_ms + 0.01::float8) * 8) END AS bin,
                   count(*) AS n
              -- `duration_ms >= 0` is always true, and selects the index outbox_attempts_by_time.
              FROM outbox_attempts WHERE created_at >= {FROM} AND created_at < {UNTIL} AND duration_ms >= 0
             GROUP BY 1, 2, 3, 4) AS a
     -- OFFSET 0 keeps outer conditions on the endpoint from repeating its subquery.
     GROUP BY 1, 2, 3, 4 OFFSET 0) AS g,
    -- An attempt counts under up to three keys: its rounded duration, `dead`, and its outcome.
    unnest(ARRAY[exp(bin / 8)::bigint::text, CASE WHEN ends = 'failed' THEN 'dead' END,
                 CASE WHEN ends = 'published' THEN 'delivered' WHEN bin IS NOT NULL THEN 'failed_attempts' END]) AS key
 WHERE key IS NOT NULL AND endpoint_id IS NOT NULL
