-- Leases the report that has been due the longest. Returns it with the state to send, or no row.
--
-- $1  The receiver.
-- $2  The term of the lease, in seconds.

WITH outstanding AS MATERIALIZED (
    SELECT b.build_id, b.receiver_id, b.repository, b.state, b.exit_code, b.exit_signal, b.note,
           coalesce(b.commit_sha, b.after_sha) AS commit,
           -- Builds of one commit are reported in order, because the last status wins.
           row_number() OVER (PARTITION BY b.repository, coalesce(b.commit_sha, b.after_sha)
                              ORDER BY r.build_id) AS position
      -- LIMIT 1 keeps this one lookup for each open report, instead of a join with all builds.
      FROM inbox_reports AS r CROSS JOIN LATERAL (
           SELECT build_id, receiver_id, repository, commit_sha, after_sha, state, exit_code, exit_signal, note
             FROM inbox_builds WHERE build_id = r.build_id LIMIT 1) AS b
     WHERE r.due_at IS NOT NULL AND r.reported_state IS DISTINCT FROM b.state
),
taken AS MATERIALIZED (
    -- MATERIALIZED chooses and locks only once. The conditions on `r` are checked again on the locked row.
    SELECT o.build_id, o.repository, o.commit, o.state, o.exit_code, o.exit_signal, o.note
      FROM outstanding AS o JOIN inbox_reports AS r USING (build_id)
     WHERE o.position = 1 AND r.reported_state IS DISTINCT FROM o.state
       -- A wait beyond the longest backoff began before the database's clock was set back, and has ended.
       AND (r.due_at <= now() OR r.due_at > now() + interval '15 minutes')
       -- Once a build has started, only the receiver that has its log reports it.
       AND coalesce(o.receiver_id, $1) = $1
     ORDER BY r.due_at LIMIT 1 FOR UPDATE OF r SKIP LOCKED
)
UPDATE inbox_reports AS r SET due_at = now() + make_interval(secs => $2) FROM taken AS t WHERE r.build_id = t.build_id
RETURNING t.build_id, t.repository, t.commit, t.exit_code, t.exit_signal, t.note, r.log_key, r.failures,
          -- A build that ends before its first report is still reported as running first.
          CASE WHEN r.reported_state IS NULL AND t.state <> 'queued' THEN 'running' ELSE t.state END AS state
