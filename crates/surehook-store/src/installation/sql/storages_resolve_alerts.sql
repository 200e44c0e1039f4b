-- Resolves the alerts that a storage's own checks have opened, and those about it, its watches and its repositories.
-- Followed repositories keep the alerts of other sources, because another server adopts them.
--
-- $1  The storage.

UPDATE alerts
   SET resolved_at = greatest(now(), opened_at)
 WHERE resolved_at IS NULL
   AND (split_part(source, ':', 2) = $1::uuid::text OR split_part(subject, ':', 1) IN (
        SELECT $1::uuid::text
        UNION ALL
        SELECT watch_id::text FROM watches WHERE storage_id = $1::uuid
        UNION ALL
        SELECT repository_id::text FROM repositories AS r
         WHERE storage_id = $1::uuid
           AND NOT EXISTS (SELECT FROM remotes AS m WHERE m.repository_id = r.repository_id)))
