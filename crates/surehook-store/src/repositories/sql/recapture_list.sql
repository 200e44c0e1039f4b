-- Lists the repositories that wait after a restore, and need not wait any longer than for a capture.
--
-- $1  The storage of the server that asks.
--
-- Returns each id, and whether it needs that capture. A repository that is unavailable or held is left out until it is
-- active again, and so is a mirror until a poll succeeds. Each of those has an alert of its own.
SELECT r.repository_id, r.state = 'active' AND m.repository_id IS NULL
  FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
 WHERE r.awaits_recapture
   AND CASE WHEN r.state NOT IN ('active', 'unavailable', 'held') THEN true
            WHEN m.repository_id IS NOT NULL THEN m.paused OR NOT m.awaits_refetch
            ELSE r.state = 'active' AND r.storage_id = $1 END
 ORDER BY (SELECT true FROM outbox_lanes WHERE parked_for = r.repository_id::text LIMIT 1) NULLS LAST
