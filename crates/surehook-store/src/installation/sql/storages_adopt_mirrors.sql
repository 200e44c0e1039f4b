-- Moves followed repositories that nobody polls to this storage, requests their polls, and returns their names.
--
-- $1  This server's storage.
-- $2  The repositories to leave alone.
-- $3  The most repositories to move.
--
-- {IS_UNAVAILABLE}  The directory of the storage `s` is missing or was replaced.
-- {IS_LEASED}       A server holds its lease.

WITH unserved AS MATERIALIZED (
    -- The other storages that cannot poll. They are found once, for both uses below.
    SELECT storage_id FROM storages AS s WHERE storage_id <> $1
       AND ({IS_UNAVAILABLE} OR NOT {IS_LEASED})
), adopted AS (
    -- This runs twice a second. Without the first EXISTS, it would read all repositories even if every storage is
    -- served.
    UPDATE repositories SET storage_id = $1 WHERE EXISTS (SELECT FROM unserved) AND repository_id = ANY (ARRAY(
        SELECT repository_id FROM repositories AS r
         WHERE storage_id = ANY (ARRAY(SELECT storage_id FROM unserved))
           AND EXISTS (SELECT FROM remotes AS m WHERE m.repository_id = r.repository_id)
           AND state NOT IN ('creating', 'deleting') AND repository_id <> ALL ($2)
         LIMIT $3 FOR NO KEY UPDATE SKIP LOCKED))
    RETURNING repository_id, name
)
UPDATE remotes AS m SET signals = signals + 1 FROM adopted WHERE m.repository_id = adopted.repository_id
RETURNING adopted.name
