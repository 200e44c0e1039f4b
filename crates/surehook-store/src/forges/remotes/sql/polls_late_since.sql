-- A subquery of the remotes that have not been stopped. It needs no aliases or parameters.
--
-- Returns `late_since`, the time from which a remote's poll counts as late. It can be in the future.
SELECT repository_id, r.name, paused, failures,
       -- NULL for paused remotes, for first fetches, which queue up, and for polls that have another alert: a slow one
       -- for which a push waits, and those of a failing forge.
       CASE WHEN paused OR NOT is_cloned OR (is_poll_slow AND waiting_since IS NOT NULL AND first_fetch IS NULL)
              OR EXISTS (SELECT FROM forges AS f WHERE f.connection_id = m.connection_id AND f.failures > 0) THEN NULL
            -- While polls keep waiting for the connection's budget, one is late only after a whole sweep, and at least
            -- an hour.
            WHEN b.deferred_at > next_poll_at
            THEN least(b.deferred_at, next_poll_at + make_interval(secs => greatest(b.sweep_s, 3600)))
            ELSE next_poll_at END AS late_since
  FROM remotes AS m
  JOIN repositories AS r USING (repository_id)
  LEFT JOIN forge_budgets AS b ON b.connection_id = m.connection_id
 WHERE r.state IN ('active', 'unavailable', 'held')
   AND stopped IS NULL
