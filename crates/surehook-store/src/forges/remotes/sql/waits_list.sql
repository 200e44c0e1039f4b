-- Lists the repositories in which a reported push waits for a fetch that has failed or is slow, by name.
--
-- Returns the last error of each, how long the push has waited, and how long it had waited at the last poll.
SELECT repository_id, r.name, m.connection_id, m.first_fetch IS NOT NULL AS is_first_fetch,
       -- Missing refs have an alert of their own, and do not count as a failed fetch.
       nullif(m.problem, 'refs_missing') AS problem, m.last_error, m.last_error_cause,
       extract(epoch FROM now() - m.waiting_since)::float8 AS waited_s,
       extract(epoch FROM m.last_poll_at - m.waiting_since)::float8 AS polled_after_s
  FROM remotes AS m
  JOIN repositories AS r USING (repository_id)
 WHERE r.state IN ('active', 'unavailable', 'held')
   -- After a success `problem` is NULL, so only a slow poll matches.
   AND m.waiting_since IS NOT NULL AND (m.problem <> 'refs_missing' OR m.is_poll_slow)
   -- A wait for a rate limit is left out. After a limit on the whole connection has ended, the remote has a minute for
   -- its next poll.
   AND NOT m.rate_limited
   AND NOT EXISTS (SELECT FROM forge_budgets AS b
                    WHERE b.connection_id = m.connection_id
                      AND b.held_until > greatest(m.last_poll_at, now() - interval '1 minute'))
 ORDER BY r.name
