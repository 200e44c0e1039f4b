-- Lists the commits among an endpoint's latest builds whose webhooks were withheld, and that were built in time.
-- Returns the repository of each and whether it needed a rescue, newest first.
--
-- $1  The endpoint.
--
-- {count}  The number of builds to examine.

SELECT r.name AS repository, bool_or(b.is_sent) AS was_rescued
  FROM (SELECT repository_id, commit_sha, decided_by, pushed_at, started_at, rescued_at, is_sent, was_missed
          FROM expected_builds
         -- The condition on `after_sha` is always true, and selects the index `expected_builds_listed_by_endpoint`.
         WHERE endpoint_id = $1 AND after_sha <> ''
         ORDER BY delivered_at DESC LIMIT {count}) AS b
  JOIN repositories AS r USING (repository_id)
 WHERE b.started_at IS NOT NULL AND NOT b.was_missed AND r.state <> 'deleted'
   -- A sent webhook counts only if a rescue sent it, and a withheld one only if its own commit was built.
   AND CASE WHEN b.is_sent THEN b.rescued_at IS NOT NULL ELSE b.decided_by = b.commit_sha END
 GROUP BY r.name, b.commit_sha
 ORDER BY min(b.pushed_at) DESC
