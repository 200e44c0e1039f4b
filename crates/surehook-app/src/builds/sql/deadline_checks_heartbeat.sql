-- Records that a server accepts statuses now, and postpones the deadlines of its builds if it was interrupted.
--
-- $1  The server's storage.
-- $2  Whether the server has noticed an interruption itself.
-- $3  The position in the feed of attempts at which to start, if no server has checked before.
--
-- {GAP_MAX_S}        A longer pause between two heartbeats is an interruption.
-- {RESTARTS_MAX}     This many interruptions restart a deadline. Later ones only extend it by their length.
-- {IS_CHECKED_HERE}  The repository `r` is in this storage, or in one without a server. See expected.rs.
--
-- Returns the server's row of `build_checks`.

WITH previous AS (
    -- This server's row, or else that of the server whose check is the latest.
    SELECT feed_cursor, endpoint_ids, alive_at, checked_at FROM build_checks
     ORDER BY storage_id = $1 DESC, checked_at DESC LIMIT 1
), postponed AS (
    UPDATE expected_builds AS b SET interruptions = b.interruptions + 1,
           counted_from = CASE WHEN b.interruptions < {RESTARTS_MAX} THEN now()
                               ELSE least(now(), b.counted_from + (now() - c.alive_at)) END
      FROM previous AS c, repositories AS r
     -- The subquery is evaluated first, so a heartbeat without an interruption reads no builds.
     WHERE (SELECT $2 OR alive_at < now() - interval '{GAP_MAX_S} seconds' FROM previous) AND {IS_CHECKED_HERE}
       AND b.repository_id = r.repository_id AND b.state IN ('expected', 'running')
)
INSERT INTO build_checks (storage_id, feed_cursor, endpoint_ids, alive_at, checked_at)
VALUES ($1, coalesce((SELECT feed_cursor FROM previous), $3), coalesce((SELECT endpoint_ids FROM previous), '{}'),
        now(), coalesce((SELECT checked_at FROM previous), now()))
    ON CONFLICT (storage_id) DO UPDATE SET alive_at = now()
RETURNING feed_cursor, endpoint_ids, alive_at, checked_at
