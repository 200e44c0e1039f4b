-- Counts builds by period, and by repository and endpoint. It is planned for each call, which drops the conditions on
-- $3 if that is NULL.
--
-- $1  The starts of consecutive periods, oldest first. The last period has no end.
-- $2  The start of the first period from which all begin at midnight in UTC, or NULL.
-- $3  The endpoint, or NULL for all.
-- $4  The most rows for repositories.
--
-- {WAS_MISSED}, {IS_LATE}, {WAS_RESCUED}  The conditions of the lists that show the same builds. See list.rs.
--
-- Returns a row for each period that has builds, with `period` counted from 1. The rows for repositories follow, with
-- the most losses first.

WITH parts AS (
    -- Nearly all builds are only seen. Whole days have stored counts.
    SELECT day::timestamp AT TIME ZONE 'UTC' AS at, endpoint_id, repository_id, builds::integer AS seen,
           builds::integer AS on_time, 0 AS missed, 0 AS late, 0 AS rescued
      FROM seen_build_counts WHERE day >= ($2::timestamptz AT TIME ZONE 'UTC')::date
    UNION ALL
    -- The builds before those days are read one by one.
    SELECT delivered_at, endpoint_id, repository_id, 1, 1, 0, 0, 0 FROM expected_builds
     WHERE started_at IS NOT NULL AND delivered_at >= ($1::timestamptz[])[1] AND delivered_at < coalesce($2, 'infinity')
    UNION ALL
    -- So are the missed and the rescued ones. If they were also seen, they are taken out of `on_time`.
    SELECT delivered_at, endpoint_id, repository_id, 0, -(started_at IS NOT NULL)::integer,
           ({WAS_MISSED})::integer, ({IS_LATE})::integer, ({WAS_RESCUED})::integer
      FROM expected_builds
     -- The first condition is that of the index `expected_builds_counted_losses`. IS TRUE rules out the other indexes.
     WHERE (was_missed OR state = 'missing' OR rescued_at IS NOT NULL) AND ({WAS_MISSED} OR {WAS_RESCUED}) IS TRUE
       AND delivered_at >= $1[1]
), sums AS MATERIALIZED (
    SELECT width_bucket(at, $1) AS period, endpoint_id, repository_id, sum(seen) AS seen, sum(on_time) AS on_time,
           sum(missed) AS missed, sum(late) AS late, sum(missed - late) AS never_built, sum(rescued) AS rescued
      FROM parts
     WHERE $3::uuid IS NULL OR endpoint_id = $3
     GROUP BY GROUPING SETS (width_bucket(at, $1), (endpoint_id, repository_id))
)
SELECT period, endpoint_id, repository_id, r.name AS repository, r.state IN ('deleted', 'detached') AS is_deleted,
       seen, on_time, missed, late, never_built, rescued
  FROM sums LEFT JOIN repositories AS r USING (repository_id)
 ORDER BY period, never_built DESC, late DESC, rescued DESC, seen DESC, r.name, endpoint_id
 LIMIT (SELECT count(period) FROM sums) + $4
