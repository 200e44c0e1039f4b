-- Lists the repositories and commits that have a recent request for a read, and a build or a deployment that the read
-- could change.
--
-- $1  The server's storage.
--
-- {REQUEST_AGE_MAX_S}  A request is served for this long.
-- {RETRY_AFTER_S}      A read that has stored nothing after this long has failed, or its process has ended.
-- {REQUESTED_MAX}      The most rows to return.
-- {IS_CHECKED_HERE}    The repository `r` is in this storage, or in one without a server. See expected.rs.
-- {IS_OPEN}            The build `b` is expected, running or missing. See expected.rs.
-- {IS_UNCONFIRMED}     The build `b` was dismissed although it may still start. See expected.rs.

SELECT q.repository_id, q.sha FROM status_reads AS q JOIN repositories AS r USING (repository_id)
 -- A request also sets `changed_at`. That condition only selects the index `status_reads_by_time`.
 WHERE q.changed_at > now() - interval '{REQUEST_AGE_MAX_S} seconds' AND {IS_CHECKED_HERE}
   AND q.requested_at > now() - interval '{REQUEST_AGE_MAX_S} seconds'
   -- No read has started since the request, or that read has failed.
   AND (NOT coalesce(q.started_at >= q.requested_at, false)
        OR q.started_at < now() - interval '{RETRY_AFTER_S} seconds')
   -- Each alternative has a partial index: `expected_builds_open`, `expected_builds_finished_by_commit` and
   -- `expected_builds_dismissed_by_commit`. OFFSET 0 keeps the planner from hashing a whole index instead.
   AND (EXISTS (SELECT FROM expected_builds AS b
                 WHERE {IS_OPEN} AND b.repository_id = q.repository_id AND b.commit_sha = q.sha OFFSET 0)
        OR EXISTS (SELECT FROM expected_builds AS b WHERE b.state = 'finished' AND b.commit_sha = q.sha OFFSET 0)
        OR EXISTS (SELECT FROM expected_builds AS b WHERE {IS_UNCONFIRMED} AND b.commit_sha = q.sha OFFSET 0)
        -- A commit inside a polled push has no build. The index is `deployments_open`.
        OR EXISTS (SELECT FROM deployments AS d
                    WHERE d.repository_id = q.repository_id AND d.due_at IS NOT NULL AND q.sha = ANY (d.commits) OFFSET 0))
 -- New requests come before repeated ones, so that a failing forge delays no other.
 ORDER BY coalesce(q.started_at >= q.requested_at, false), greatest(q.requested_at, q.started_at) LIMIT {REQUESTED_MAX}
