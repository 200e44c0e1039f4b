-- Lists an endpoint's latest builds with the contexts that their commits got, newest first. A build is unwatched if it
-- has not started, and either the forge refuses to show its statuses or it was dismissed for lack of a precedent.
--
-- $1  The endpoint.
--
-- {BUILDS_MAX}              The most builds to examine. All unwatched ones among them are returned.
-- {WATCHED_MAX}             The most other builds to return.
-- {CONTEXTS_PER_BUILD_MAX}  The most contexts of one build.

WITH latest AS MATERIALIZED (
    -- MATERIALIZED computes `is_unwatched` once for each build.
    SELECT repository_id, commit_sha, delivered_at,
           -- After a successful read, `forge_error` says why the check runs could not be read.
           CASE WHEN coalesce(forge_problem, 'rejected') = 'rejected' THEN forge_error END AS unreadable,
           (started_at IS NULL AND (forge_problem = 'rejected' OR state = 'dismissed'
               AND (SELECT reason FROM build_endings AS e WHERE e.event_id = b.event_id AND e.endpoint_id = $1)
                   IN ('no_precedent', 'unknown_precedent'))) IS TRUE AS is_unwatched
      FROM expected_builds AS b
     -- The condition on `after_sha` is always true, and selects the index `expected_builds_listed_by_endpoint`.
     WHERE endpoint_id = $1 AND after_sha <> ''
     ORDER BY delivered_at DESC LIMIT {BUILDS_MAX}
)
SELECT r.name AS repository, b.commit_sha AS commit, b.is_unwatched, b.unreadable,
       -- A scheduled run does not show that the repository builds its pushes.
       ARRAY(SELECT DISTINCT context FROM commit_statuses AS s
              WHERE s.repository_id = b.repository_id AND s.sha = b.commit_sha
                AND (SELECT trigger FROM status_origins WHERE status_id = s.status_id) IS DISTINCT FROM 'unrelated'
              ORDER BY context LIMIT {CONTEXTS_PER_BUILD_MAX}) AS contexts
  FROM (SELECT repository_id, commit_sha, delivered_at, unreadable, is_unwatched,
               row_number() OVER (PARTITION BY is_unwatched ORDER BY delivered_at DESC) AS rank
          FROM latest) AS b
  JOIN repositories AS r USING (repository_id)
 WHERE (b.is_unwatched OR b.rank <= {WATCHED_MAX}) AND r.state NOT IN ('deleted', 'detached')
 ORDER BY b.delivered_at DESC
