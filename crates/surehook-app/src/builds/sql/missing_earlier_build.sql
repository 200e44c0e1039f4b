-- Finds the latest update like a missing one that has had a build of its own: of the same ref, or else any tag for a
-- tag, and any pull request for a pull request.
--
-- $1, $2  The repository and the endpoint.
-- $3      The missing build's ref.
-- $4      The start of the names of similar refs, or NULL.
--
-- {EXAMINED_MAX}  The most builds to examine.

SELECT b.ref = $3 AS is_of_same_ref,
       (SELECT context FROM commit_statuses AS s WHERE s.status_id = b.deciding_status_id) AS context
  FROM (SELECT ref, commit_sha, decided_by, deciding_status_id, greatest(started_at, delivered_at) AS began_at
          FROM expected_builds
         WHERE repository_id = $1 AND endpoint_id = $2 AND started_at IS NOT NULL
         -- This is the expression of the index `expected_builds_started`.
         ORDER BY greatest(started_at, delivered_at) DESC LIMIT {EXAMINED_MAX}) AS b
 WHERE (b.ref = $3 OR position($4::bytea IN b.ref) = 1) AND b.decided_by = b.commit_sha
 ORDER BY b.began_at DESC LIMIT 1
