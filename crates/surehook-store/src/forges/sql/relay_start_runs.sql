-- Starts a recovery, which looks for missed webhooks, for each connection that is due.
--
-- $1  Whether to start those that are not due as well.
-- $2  The kinds of forge that can redeliver webhooks.
-- {RECOVERY_INTERVAL}  The time between two runs of the connection `f`, from schedule.rs.
--
-- Returns each started connection, and how far its deliveries have been listed.
WITH started AS (
    INSERT INTO forge_recovery AS r (connection_id, listed_until)
    -- The first run lists the deliveries since the connection was added.
    SELECT f.connection_id, f.created_at FROM forges AS f LEFT JOIN forge_recovery AS o USING (connection_id)
     WHERE f.kind = ANY($2) AND NOT f.paused
       AND ($1 OR o.connection_id IS NULL OR o.started_at <= now() - {RECOVERY_INTERVAL})
     -- All servers lock the rows in the same order.
     ORDER BY f.connection_id
    ON CONFLICT (connection_id) DO UPDATE SET started_at = now()
    RETURNING r.connection_id, r.hook_id, r.repointed_at, r.listed_until, r.page_cursor, r.page_until)
SELECT s.connection_id, s.hook_id, s.repointed_at, s.listed_until, s.page_cursor, s.page_until,
       f.created_at AS connected_at, f.last_hook_at, now() AS now
  FROM started AS s JOIN forges AS f USING (connection_id)
