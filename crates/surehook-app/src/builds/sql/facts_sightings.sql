-- Lists where a repository has had these commits, oldest first, each with the endpoints that expect a build of that
-- event.
--
-- $1  The repository.
-- $2  The full ids of the commits.
-- $3  Their first 7 digits.
-- $4  The most rows to return.

WITH pushed AS MATERIALIZED (
    -- MATERIALIZED leaves only the index `outbox_events_by_commit` to the planner, and computes `ids` once for each
    -- event.
    SELECT event_id, event_type, aggregate_id, created_at, ref, surehook_push_commits(payload, 64) AS ids
      FROM surehook_push_events WHERE short_commits && $3::text[]
), seen AS (
    -- Pushes. The first two ids are the ref's new value and the head commit, and only those get a `ref_name`.
    SELECT c.sha, e.event_id, e.created_at, CASE WHEN c.sha = ANY (e.ids[1:2]) THEN e.ref END AS ref_name,
           false AS is_pull_request, NULL AS branch
      FROM pushed AS e, LATERAL (SELECT DISTINCT unnest(e.ids) AS sha) AS c
     WHERE e.event_type = 'RepositoryPushed' AND e.aggregate_id = $1::uuid::text AND c.sha = ANY ($2::text[])
    UNION ALL
    -- Heads of pull requests. OFFSET 0 keeps the repository out of the choice of the index, which leaves
    -- `pull_request_changes_by_commit`.
    SELECT head_sha, event_id, created_at, NULL, true, CASE WHEN NOT is_from_fork THEN branch END
      FROM (SELECT head_sha, event_id, created_at, is_from_fork, branch, repository_id
              FROM pull_request_changes WHERE head_sha = ANY ($2) OFFSET 0) AS heads
     WHERE repository_id = $1
    UNION ALL
    -- Branches that have not moved since surehook first saw them. `0` is the character after `/`.
    SELECT encode(value, 'hex'), NULL, to_timestamp(0), NULL, false, NULL
      FROM repository_refs
     WHERE repository_id = $1 AND ref BETWEEN 'refs/heads/' AND 'refs/heads0' AND seq = 0
       AND encode(value, 'hex') = ANY ($2)
)
SELECT sha, event_id, created_at, ref_name, is_pull_request, branch,
       ARRAY(SELECT endpoint_id FROM expected_builds AS b WHERE b.event_id = seen.event_id) AS expected_by
  FROM seen ORDER BY created_at LIMIT $4
