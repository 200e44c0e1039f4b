-- Lists the repositories that wait after a restore, and need not wait any longer than for a capture.
--
-- $1  The storage of the server that asks.
--
-- Returns each id, and whether it needs that capture. A repository that is unavailable or held is left out until it is
-- active again, and so is a mirror until it matches its upstream. Each of those has an alert of its own.
SELECT r.repository_id, r.state = 'active' AND m.repository_id IS NULL
  FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
 WHERE r.awaits_recapture
   AND CASE WHEN r.state NOT IN ('active', 'unavailable', 'held') THEN true
            WHEN m.repository_id IS NOT NULL THEN m.paused OR NOT m.awaits_refetch
            ELSE r.state = 'active' AND r.storage_id = $1 END
 -- The busy repositories come first, because they are the most likely to have webhooks waiting.
 ORDER BY r.last_pushed_at DESC NULLS LAST
