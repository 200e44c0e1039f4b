-- Claims the listing of one connection that no other process has claimed.
--
-- $1  The connection to claim, even if it is paused or not due. NULL: the one that has been due for longest.
-- $2  The id of the new claim.
-- $3  Its duration, in seconds.
-- $4  Signals are ignored while the request budget is spent for more than this many seconds ahead.
-- {FORGE_COLUMNS}  The columns of a connection, from forges_columns.sql.
--
-- Returns the claimed connection, if there is one.
UPDATE forges AS f
   SET claim_id = $2, claimed_until = now() + make_interval(secs => $3)
 WHERE connection_id = (
       SELECT connection_id FROM forges
        WHERE claimed_until < now()
          -- The comparison is NULL if $1 is, and only then does the schedule decide.
          AND coalesce(connection_id = $1, NOT paused AND (
                  next_listing_at <= now()
                  -- Signals cause a listing only after a pause of a second, and another for each 100 repositories.
                  OR (signals > 0 AND last_listing_at < now() - make_interval(secs => 1 + listed / 100)
                      AND NOT EXISTS (SELECT FROM forge_budgets AS b WHERE b.connection_id = forges.connection_id
                                         AND b.spent_until > now() + make_interval(secs => $4)))))
        ORDER BY next_listing_at
        LIMIT 1
          FOR NO KEY UPDATE SKIP LOCKED)
RETURNING {FORGE_COLUMNS}
