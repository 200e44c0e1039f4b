-- Samples the number of pending deliveries. The current bucket of each series keeps its highest sample.
--
-- $1  The bucket length of each series, in seconds.
-- $2  The number of buckets of each series.
--
-- {EACH_SERIES}  $1 and $2 as rows `w`.
-- {IS_BLOCKED}   Whether a dead letter, which is not pending, is the first delivery of the lane.
-- {TOTAL}        The `endpoint_id` of the rows that hold the totals of all endpoints.
WITH sample AS MATERIALIZED (
    -- ROLLUP adds a row for the total, even if nothing is pending. MATERIALIZED reads the lanes once for all series.
    SELECT endpoint_id, sum(last_seq - done_seq - {IS_BLOCKED}::integer) AS pending FROM outbox_lanes WHERE ready_at IS NOT NULL
     GROUP BY ROLLUP (endpoint_id)
)
INSERT INTO outbox_statistics AS s (bucket_s, endpoint_id, starts_at, backlog)
SELECT w.bucket_s, coalesce(endpoint_id, {TOTAL}), date_bin(w.bucket_s * interval '1 second', now(), 'epoch'),
       coalesce(pending, 0)
  FROM sample, {EACH_SERIES}
    ON CONFLICT (bucket_s, endpoint_id, starts_at) DO UPDATE
   SET backlog = excluded.backlog WHERE s.backlog IS NULL OR s.backlog < excluded.backlog
