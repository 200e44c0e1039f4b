-- Adds the attempts of a period to the buckets of every series. The caller must count each period only once.
--
-- $1  The bucket length of each series, in seconds.
-- $2  The number of buckets of each series.
-- $3  The inclusive start of the period.
-- $4  Its exclusive end.
--
-- {ATTEMPT_COUNTS}  The period's attempts by minute, endpoint and key (statistics_attempt_counts.sql).
-- {EXPIRY}          The time before which the series `w` keeps nothing.
-- {EACH_SERIES}     $1 and $2 as rows `w`.
-- {TOTAL}           The `endpoint_id` of the rows that hold the totals of all endpoints.

-- MATERIALIZED reads the attempts once for all series.
WITH counted AS MATERIALIZED ({ATTEMPT_COUNTS})
INSERT INTO outbox_statistics AS s (bucket_s, endpoint_id, starts_at, counts)
SELECT bucket_s, target, start, jsonb_object_agg(key, n) FROM (
    SELECT w.bucket_s, target, date_bin(w.bucket_s * interval '1 second', minute, 'epoch') AS start, key, sum(n) AS n
      -- Each count goes to its endpoint and to the total.
      FROM counted, {EACH_SERIES}, unnest(ARRAY[endpoint_id, {TOTAL}]) AS target
     WHERE minute >= {EXPIRY} GROUP BY 1, 2, 3, 4) AS sums
 GROUP BY 1, 2, 3
    ON CONFLICT (bucket_s, endpoint_id, starts_at) DO UPDATE
   -- Add to the bucket's counts key by key.
   SET counts = s.counts || (SELECT jsonb_object_agg(key, value::bigint + coalesce((s.counts -> key)::bigint, 0))
                               FROM jsonb_each(excluded.counts))
