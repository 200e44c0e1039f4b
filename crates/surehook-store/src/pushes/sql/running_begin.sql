-- Records a push before Git receives it, unless the server has lost its lease. Deletes the repository's records that
-- are older than a day. Idempotent.
--
-- $1, $2      The push and its repository.
-- $3, $4      The pusher and the push options.
-- $5, $6      The refs and their new object ids, as parallel arrays.
-- $7, $8, $9  Only with a lease: its storage, server and epoch.
--
-- {HAS_LOST_LEASE}  Whether the database lacks that lease. Without a lease it is `false`.
--
-- Returns the repository's name and state, `has_lost_lease`, and the refs that earlier pushes asked to delete.

WITH lease AS (SELECT {HAS_LOST_LEASE} AS has_lost_lease),
expired AS (DELETE FROM pushes WHERE repository_id = $2 AND noted_at < now() - interval '1 day'),
inserted AS (
    INSERT INTO pushes (push_id, repository_id, pusher, push_options, refs, ids)
    SELECT $1, $2, $3, $4, $5, $6 FROM lease WHERE NOT has_lost_lease
    ON CONFLICT (push_id) DO NOTHING
)
SELECT name, state, has_lost_lease,
       -- An id of only zeros is a deletion. The statement does not see the row that it inserts.
       ARRAY(SELECT u.ref FROM pushes AS p, unnest(p.refs, p.ids) AS u (ref, id)
              WHERE p.repository_id = $2 AND p.noted_at > now() - interval '1 day'
                AND btrim(u.id, decode('00', 'hex')) = '') AS deletions
  FROM repositories, lease WHERE repository_id = $2
