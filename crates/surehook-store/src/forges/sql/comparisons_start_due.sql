-- Claims the comparisons that are due, by moving their due time to the end of the claim.
--
-- $1  The connections that this server is already comparing.
-- $2  The duration of the claim, in seconds.
--
-- Returns the state of each claimed comparison.
UPDATE forge_comparisons
   SET next_run_at = now() + make_interval(secs => $2), tracked_since = coalesce(tracked_since, now())
 WHERE connection_id IN (
       SELECT connection_id FROM forge_comparisons AS c JOIN forges AS f USING (connection_id)
        WHERE c.next_run_at <= now() AND NOT f.paused AND connection_id <> ALL ($1)
          -- A webhook that was just found missing is about to be redelivered, which is better than a reconstructed
          -- event. A comparison that has no baseline yet does not wait for it.
          AND NOT EXISTS (
              SELECT FROM forge_hooks AS h
               WHERE h.connection_id = c.connection_id AND h.state = 'missing'
                 AND h.changed_at > now() - interval '30 seconds' AND c.baseline_at IS NOT NULL)
          -- A row that another server is claiming is skipped.
          FOR NO KEY UPDATE OF c SKIP LOCKED)
RETURNING connection_id, tracked_since, selections::text, baseline_at, listed_until, is_draining, swept_at, swept_id,
          now() AS started_at
