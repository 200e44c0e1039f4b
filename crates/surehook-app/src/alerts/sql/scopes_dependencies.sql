-- Returns the storage, watch and remote host that each subject depends on. Each is NULL if it does not apply.
--
-- $1  Ids of repositories, watches, storages and forge connections. Other ids get no row.

WITH found AS (
    SELECT r.repository_id AS id, r.storage_id, r.watch_id, m.url
      FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
    UNION ALL
    SELECT watch_id, storage_id, watch_id, NULL FROM watches
    UNION ALL
    SELECT storage_id, storage_id, NULL, NULL FROM storages
    UNION ALL
    SELECT connection_id, NULL, NULL, url FROM forges
)
SELECT id, storage_id, watch_id,
       -- The host and port of a URL, or else the part before the colon of an address such as `git@host:path`.
       lower(coalesce(substring(url FROM '^[a-z+]+://(?:[^/@]*@)?([^/?#]+)'), substring(url FROM '^([^/:]+):'))) AS host
  FROM found WHERE id = ANY ($1)
