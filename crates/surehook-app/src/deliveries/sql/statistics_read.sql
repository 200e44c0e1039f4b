-- Reads every bucket of a time series, including the attempts that are not rolled up yet.
--
-- $1  The length of a bucket, in seconds.
-- $2  The number of buckets.
-- $3  The endpoint, or NULL for all.
-- $4  The length of the stored buckets, of which $1 is a multiple.
--
-- {LENGTH}          $1 as an interval.
-- {FIRST}           The start of the oldest bucket.
-- {ATTEMPT_COUNTS}  The attempts that are not rolled up, by minute, endpoint and key (statistics_attempt_counts.sql).
-- {TOTAL}           The `endpoint_id` of the rows that hold the totals of all endpoints.
--
-- Returns one row for each bucket, oldest first. `keys` and `counts` are parallel arrays, in which a key can occur
-- several times.
SELECT start, max(backlog) AS backlog,
       array_agg(key) FILTER (WHERE n > 0) AS keys, array_agg(n) FILTER (WHERE n > 0) AS counts
  FROM (
    -- Every bucket, so that empty ones appear.
    SELECT generate_series({FIRST}, now(), {LENGTH}) AS start, NULL::bigint AS backlog, NULL AS key, NULL::bigint AS n
    UNION ALL
    -- An endpoint without a backlog has no sample of its own, so the total shows whether one was taken.
    SELECT date_bin({LENGTH}, starts_at, 'epoch'), 0, NULL, NULL FROM outbox_statistics
     WHERE bucket_s = $4 AND endpoint_id = {TOTAL} AND backlog IS NOT NULL
    UNION ALL
    -- The stored samples and counts.
    SELECT date_bin({LENGTH}, starts_at, 'epoch'), backlog, key, value::bigint
      FROM outbox_statistics LEFT JOIN jsonb_each(counts) ON true
     WHERE bucket_s = $4 AND endpoint_id = coalesce($3::uuid, {TOTAL})
    UNION ALL
    -- The attempts since the last roll-up.
    SELECT date_bin({LENGTH}, minute, 'epoch'), NULL, key, sum(n)::bigint FROM ({ATTEMPT_COUNTS}) AS recent
     WHERE $3 IS NULL OR endpoint_id = $3 GROUP BY 1, 3
    -- OFFSET 0 keeps the range of times out of the branches, which then read by endpoint and not by age.
    OFFSET 0) AS parts
 WHERE start BETWEEN {FIRST} AND now() GROUP BY start ORDER BY start
