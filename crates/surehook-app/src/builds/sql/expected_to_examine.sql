-- Lists the builds that may have a new state, by endpoint, repository and ref. The caller decides whether they do.
--
-- $1  The server's storage.
-- $2  Only changes from this time on count.
-- $3  The time up to which deadlines have passed.
-- $4  The endpoints that have a deadline. The next three arrays are in the same order.
-- $5  The seconds until a first status is due.
-- $6  The seconds until a result is due, or NULL.
-- $7  When the endpoint was last changed.
--
-- {BUILD_COLUMNS}    The stored columns of an `ExpectedBuild`.
-- {IS_CHECKED_HERE}  The repository `r` is in this storage, or in one without a server.
-- {IS_OPEN}          The build `b` is expected, running or missing.
-- {IS_UNCONFIRMED}   The build `b` was dismissed although it may still start.
-- {IS_UNFOLLOWED}    surehook has stopped following the remote `m` for good. See facts.rs.

WITH pending AS (
    -- The commits that may be building again: a new pending status is the last of its context, or the forge was read.
    -- Each OFFSET 0 keeps its subquery one index lookup for each outer row.
    SELECT sha FROM commit_statuses AS s
     WHERE created_at >= $2 AND state = 'pending' AND NOT EXISTS (
           SELECT FROM commit_statuses WHERE repository_id = s.repository_id AND sha = s.sha
              AND status_id > s.status_id AND context = s.context OFFSET 0)
     UNION SELECT commit_sha FROM expected_builds WHERE forge_is_running AND forge_tried_at >= $2
     UNION SELECT sha FROM status_reads WHERE changed_at >= $2
     -- A poll can find the push for which a status was really reported.
     UNION SELECT f.commit_sha FROM poll_periods AS p,
                  LATERAL (SELECT commit_sha FROM expected_builds
                            WHERE repository_id = p.repository_id AND endpoint_id = ANY ($4::uuid[])
                              AND state = 'finished' AND progressed_at >= p.unchanged_at OFFSET 0) AS f
            WHERE p.polled_at >= $2
)
SELECT {BUILD_COLUMNS}, r.name AS repository,
       EXISTS (SELECT FROM remotes AS m
                WHERE m.repository_id = b.repository_id AND m.connection_id IS NOT NULL) AS is_on_forge
  FROM expected_builds AS b
  JOIN repositories AS r USING (repository_id)
  JOIN unnest($4::uuid[], $5::integer[], $6::integer[], $7::timestamptz[])
       AS d (endpoint_id, within_s, result_within_s, updated_at)
       USING (endpoint_id)
 WHERE {IS_CHECKED_HERE} AND (
       -- A finished build, if its own commit or the one that decided it is among those. Unlike IN with a subquery,
       -- `= ANY (ARRAY(...))` can use an index inside an OR.
       b.state = 'finished' AND (b.commit_sha = ANY (ARRAY(SELECT sha FROM pending))
                                 OR b.decided_by = ANY (ARRAY(SELECT sha FROM pending)))
    -- An unconfirmed build, if its commit was read or got a status.
    OR b.commit_sha = ANY (ARRAY(SELECT sha FROM pending UNION SELECT sha FROM commit_statuses WHERE created_at >= $2))
       AND {IS_UNCONFIRMED}
    -- An open build, if it, its endpoint, or the statuses or pull requests of its repository have changed.
    OR {IS_OPEN} AND (
        greatest(b.counted_from, d.updated_at) >= $2
        OR b.repository_id IN (SELECT repository_id FROM commit_statuses WHERE created_at >= $2)
        OR b.repository_id IN (SELECT repository_id FROM expected_builds AS b WHERE {IS_OPEN} AND forge_tried_at >= $2)
        OR b.repository_id IN (SELECT repository_id FROM status_reads WHERE changed_at >= $2)
        OR b.repository_id IN (SELECT repository_id FROM pull_request_changes WHERE created_at >= $2)
        -- The sequence 0 marks a pull request. A push may have brought its commits.
        OR b.sequence = 0 AND r.last_pushed_at >= $2
        -- Its ref has moved or is deleted, or its repository is no longer followed.
        OR (SELECT updated_at >= $2 OR encode(value, 'hex') !~ '[^0]' FROM repository_refs AS f
             WHERE f.repository_id = b.repository_id AND f.ref = b.ref)
        OR (SELECT {IS_UNFOLLOWED} FROM remotes AS m WHERE m.repository_id = b.repository_id)
        -- Its next deadline has passed.
        OR b.state <> 'missing' AND b.counted_from
           + least(CASE WHEN b.started_at IS NULL THEN d.within_s END, d.result_within_s) * interval '1 second' <= $3))
 ORDER BY b.endpoint_id, b.repository_id, b.ref
