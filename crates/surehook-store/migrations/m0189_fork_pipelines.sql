-- The author of a fork controls its pipelines. Release 0.10.0 stored them as statuses of the target repository, where
-- they decided results. Now only the fact that one exists is stored, and it only spares the page.

ALTER TABLE expected_builds ADD COLUMN is_built_in_fork boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN expected_builds.is_built_in_fork IS 'Whether the fork of its pull request has a pipeline with a matching context. It is then dismissed instead of missing, unless it has started.';

ALTER TABLE build_endings
    DROP CONSTRAINT build_endings_reason_check,
    ADD CONSTRAINT build_endings_reason_check CHECK (reason IN (
        'ref_deleted', 'closed', 'draft', 'unfollowed', 'excluded', 'no_new_commits', 'out_of_scope', 'skip_requested',
        'filtered', 'declined', 'no_precedent', 'unknown_precedent', 'usually_unbuilt', 'may_hide_push',
        'awaits_approval', 'doubtful_build', 'built_in_fork'));
COMMENT ON COLUMN build_endings.reason IS 'ref_deleted, closed, draft, unfollowed, excluded (by expect_pull_requests), no_new_commits, out_of_scope, skip_requested, filtered, declined (by the CI server) or built_in_fork. For an unconfirmed build: no_precedent, unknown_precedent, usually_unbuilt, may_hide_push, awaits_approval or doubtful_build.';

-- The stored statuses of forks stay, but count as little as those of a scheduled run. They are named like a merge
-- request's pipeline in the repository itself, and only the pipeline's link tells the two apart. If a repository has
-- been renamed since, the next read of the commit restores the trigger of its own pipelines.
WITH of_merge_requests AS MATERIALIZED (
    SELECT s.status_id, s.repository_id, s.sha, o.trigger,
           bool_or(starts_with(o.source, 'pipeline ')
                   AND starts_with(lower(regexp_replace(s.target_url, '^https?://[^/]*', '')), own.link_start))
               OVER (PARTITION BY s.repository_id, o.suite_id) AS is_own
      FROM status_origins AS o
      JOIN commit_statuses AS s ON s.status_id = o.status_id
      JOIN repositories AS r ON r.repository_id = s.repository_id
      JOIN remotes AS m ON m.repository_id = s.repository_id
      JOIN forges AS f ON f.connection_id = m.connection_id,
           -- The host is left out, because the API can have another address than the pages.
           lower(regexp_replace(rtrim(f.url, '/'), '^https?://[^/]*', '') || '/' || r.name || '/-/pipelines/')
               AS own (link_start)
     WHERE o.source ~ '^(pipeline )?refs/merge-requests/[0-9]+/head$' AND o.trigger IN ('pull_request', 'skipped')
       AND NOT EXISTS (SELECT FROM pull_request_changes AS c
                        WHERE c.repository_id = s.repository_id AND c.ref = replace(o.source, 'pipeline ', '')
                          AND NOT c.is_from_fork)
       -- Earlier releases read no fork.
       AND EXISTS (SELECT FROM surehook_migrations WHERE name = 'm0180_run_facts' AND applied_at < now())
), of_forks AS MATERIALIZED (
    SELECT status_id, repository_id, sha, trigger FROM of_merge_requests WHERE is_own IS NOT TRUE
), ignored AS (
    UPDATE status_origins SET trigger = 'unrelated' WHERE status_id IN (SELECT status_id FROM of_forks)
), decided AS (
    -- A finished build without a status counts as one whose statuses have expired, and would still pass.
    UPDATE expected_builds AS b
       SET state = 'dismissed', is_built_in_fork = true, started_at = NULL, progressed_at = NULL, decided_by = NULL,
           deciding_status_id = NULL
     WHERE b.deciding_status_id IN (SELECT status_id FROM of_forks) AND b.state IN ('running', 'finished', 'missing')
        OR (b.repository_id, b.commit_sha) IN (SELECT repository_id, sha FROM of_forks WHERE trigger = 'skipped')
           AND EXISTS (SELECT FROM build_endings AS e
                        WHERE e.event_id = b.event_id AND e.endpoint_id = b.endpoint_id AND e.reason = 'skip_requested')
 RETURNING b.event_id, b.endpoint_id
)
INSERT INTO build_endings (event_id, endpoint_id, reason)
SELECT event_id, endpoint_id, 'built_in_fork' FROM decided
    ON CONFLICT (event_id, endpoint_id) DO UPDATE SET reason = excluded.reason;
