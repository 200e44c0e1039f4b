-- Takes over the alerts whose messages a release before 0.5.0 has left unfinished. `told` is the last state that such a
-- release has sent, and `muted` means that `alert_pages` has the state instead.
--
-- $1  The kinds that this release knows.
--
-- {ALERT_COLUMNS}  See ../mod.rs.
--
-- Returns those that were sent or are still open, oldest first.

WITH unfinished AS (
    SELECT alert_id, told IS NOT NULL AS is_sent FROM alerts
     -- The first alternative selects the index `alerts_untold`, and the second `alerts_open_key`.
     WHERE ((told IS NULL OR (told = 'open' AND resolved_at IS NOT NULL)) OR (told = 'open' AND resolved_at IS NULL))
       AND kind = ANY ($1)
       FOR NO KEY UPDATE
), taken AS (
    UPDATE alerts AS a SET told = 'muted' FROM unfinished AS u WHERE u.alert_id = a.alert_id
    RETURNING a.alert_id, kind, subject, name, details, opened_at, resolved_at, is_sent
)
SELECT {ALERT_COLUMNS}, is_sent
  FROM taken WHERE is_sent OR resolved_at IS NULL ORDER BY opened_at
