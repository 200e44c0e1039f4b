-- Takes a storage's lease if it is free, records where the storage is served, and ends the server's time as a standby.
--
-- $1, $2       The storage and the server.
-- $3           The server's host and process, for display.
-- $4           The identity of the file that it keeps locked, or NULL.
-- $5           The term of the lease, in seconds.
-- $6           Whether it may take a lease that was taken in the same directory.
-- $7           Whether it may take an expired lease.
-- $8, $9, $10  The storage's host, directory and public URL.
-- $11          The identity of the process among those of all machines, or NULL.
--
-- {IS_FREE}  The lease `l` is released or already this server's, or $6 or $7 applies to it.
--
-- Returns the new epoch, or no row if the lease is not free.

WITH lease AS (
    INSERT INTO storage_leases AS l (storage_id, server_id, node, directory, process, expires_at)
    SELECT $1::uuid, $2::uuid, $3::text, $4::text, $11::text, now() + $5::integer * interval '1 second'
     -- ON CONFLICT locks the row even if it updates nothing. This check keeps a standby from writing at all.
     WHERE NOT EXISTS (SELECT FROM storage_leases AS l WHERE l.storage_id = $1 AND NOT ({IS_FREE}))
        ON CONFLICT (storage_id) DO UPDATE
       SET epoch = l.epoch + 1, server_id = excluded.server_id, node = excluded.node,
           directory = excluded.directory, process = excluded.process, expires_at = excluded.expires_at
     -- The same check on the locked row decides between concurrent servers.
     WHERE {IS_FREE}
    RETURNING epoch
), storage AS (
    INSERT INTO storages (storage_id, node, root, public_url) SELECT $1, $8::text, $9::bytea, $10::text FROM lease
        ON CONFLICT (storage_id) DO UPDATE
       SET node = excluded.node, root = excluded.root, public_url = excluded.public_url, updated_at = now()
), promoted AS (
    DELETE FROM storage_standbys WHERE server_id = $2 AND EXISTS (SELECT FROM lease)
)
SELECT epoch FROM lease
