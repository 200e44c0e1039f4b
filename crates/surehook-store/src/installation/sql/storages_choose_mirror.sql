-- Returns the id of one followed repository that this server should take from another running server, or no row.
--
-- $1  This server's storage.
-- $2  The reason code of a poll that could not lock its mirror.
--
-- {IS_LEASED}  A server holds the lease of the storage `s`.

WITH polled AS (
    SELECT r.repository_id, r.storage_id, r.clone_url, r.state, m.url, m.failures,
           m.failures > 0 AND (c.code = $2) IS TRUE AS is_locked,
           count(*) OVER (PARTITION BY r.storage_id) AS total
      FROM remotes AS m JOIN repositories AS r USING (repository_id)
           LEFT JOIN repository_reason_codes AS c ON c.repository_id = r.repository_id AND c.message = m.last_error
     WHERE r.state IN ('active', 'unavailable', 'held') AND NOT m.paused
       -- A server that is alone reads no repositories.
       AND EXISTS (SELECT FROM storages AS s WHERE s.storage_id <> $1 AND {IS_LEASED})
)
SELECT p.repository_id FROM polled AS p JOIN storages AS s USING (storage_id)
 -- Its server cannot lock it, or it works and its server polls at least two more than this one does.
 WHERE (p.is_locked OR p.failures = 0 AND p.total > 1 + (SELECT count(*) FROM polled WHERE storage_id = $1))
   -- With a `clone_url`, receivers may clone from the mirror where it is.
   AND p.storage_id <> $1 AND {IS_LEASED} AND p.state = 'active' AND p.clone_url IS NULL
   -- A path is valid only on the same machine.
   AND (p.url NOT LIKE 'file:%' OR s.node = (SELECT node FROM storages WHERE storage_id = $1))
 ORDER BY p.is_locked DESC, p.total DESC, random() LIMIT 1
