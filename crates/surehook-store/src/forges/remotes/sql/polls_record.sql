-- Records the outcome of a poll, and schedules the next one.
--
-- $1  The repository.
-- $2  The signals that preceded the poll. Later ones remain, and cause another poll.
-- $3  The class of the failure. NULL: the poll succeeded.
-- $4  The error message.
-- $5  The wait until the next poll, in seconds. NULL: until the next regular one.
-- $6  Whether the upstream reported a rate limit.
-- $7  The storage of the server that polled.
-- $8  The cause of the error.
-- $9  Whether updates still wait for the forge's webhook, so that the mirror does not match its upstream yet.
--
-- Returns whether the remote is paused, and for how long it has been failing. There is no row if the repository has
-- moved to another storage, or is no longer followed.
UPDATE remotes AS m
   SET last_poll_at = now(), signals = greatest(signals - $2, 0), problem = $3::text, last_error = $4,
       rate_limited = $6, last_error_cause = $8,
       failures = CASE WHEN $3 IS NULL THEN 0 ELSE failures + 1 END,
       is_cloned = is_cloned OR $3 IS NULL, failure_persists = failure_persists AND $3 IS NOT NULL,
       awaits_refetch = awaits_refetch AND ($3 IS NOT NULL OR $9),
       -- Missing refs start the hold, and only a success ends it.
       deletions_held = $3 IS NOT NULL AND (deletions_held OR $3 = 'refs_missing'),
       failing_since = CASE WHEN $3 IS NOT NULL THEN coalesce(failing_since, now()) END,
       last_success_at = CASE WHEN $3 IS NULL AND NOT $9 THEN now() ELSE last_success_at END,
       next_poll_at = coalesce(
           now() + make_interval(secs => $5::float8),
           -- The hash gives each remote a fixed phase within its interval or its connection's sweep, so polls are
           -- spread evenly and do not drift. This is the next time with that phase.
           (SELECT date_bin(p.length, now() + p.length,
                            p.origin + make_interval(secs => hashtext(m.repository_id::text) / 1000.0))
              -- There is at most one budget. The aggregates also return a row for a remote that has none.
              FROM (SELECT make_interval(secs => greatest(m.interval_s, max(b.sweep_s))) AS length,
                           coalesce(max(f.created_at), 'epoch') AS origin
                      FROM forge_budgets AS b JOIN forges AS f USING (connection_id)
                     WHERE b.connection_id = m.connection_id) AS p))
  FROM repositories AS r
 WHERE m.repository_id = $1 AND r.repository_id = $1 AND r.storage_id = $7
   AND r.state IN ('active', 'unavailable', 'held')
RETURNING paused, extract(epoch FROM now() - failing_since)::float8 AS failing_s
