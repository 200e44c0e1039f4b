-- If a report is for an awaited value, restarts the waits of the mirror's other refs that were found with it or later.
--
-- $1, $2  The connection, and the repository's id in the forge.
-- $3, $4  The reported ref and its new value.
--
-- It has no join, because one that was planned for an empty table could scan the table for each row.
WITH reported AS MATERIALIZED (
    SELECT repository_id, found_at FROM forge_awaited_refs
     WHERE repository_id = (SELECT repository_id FROM remotes WHERE connection_id = $1 AND upstream_id = $2)
       AND ref = $3 AND value = $4
)
UPDATE forge_awaited_refs SET awaited_since = now()
 -- This condition is evaluated first, so a report that was not awaited reads no other waits.
 WHERE EXISTS (SELECT FROM reported)
   AND ctid = ANY (ARRAY(
       SELECT ctid FROM forge_awaited_refs
        WHERE repository_id = (SELECT repository_id FROM reported) AND ref <> $3
          AND found_at >= (SELECT found_at FROM reported) AND awaited_since < now() - interval '1 second'
          FOR NO KEY UPDATE SKIP LOCKED))
