-- Makes a decision about a ref due, and wakes its server. The first call adds the ref's row.
--
-- $1, $2, $3  The endpoint, the repository and the ref.
-- $4          The ref as text.
-- $5          The value that it had before the push in question.
-- $6          The revision that the caller has found outdated, if any. A decision that was stored since then is kept.
--
-- {TAG_VERSION}  The `prefix` and `version` of `pushed.ref`, if that is a tag with a version.

WITH asked AS (
    INSERT INTO deployments AS d (endpoint_id, repository_id, ref, tag_prefix, tag_version, base_sha)
    SELECT $1::uuid, $2::uuid, $3::bytea, tag.prefix, tag.version, $5::text
      FROM (SELECT $4::text AS ref) AS pushed LEFT JOIN LATERAL ({TAG_VERSION}) AS tag ON true
        ON CONFLICT (endpoint_id, repository_id, ref) DO UPDATE
       SET revision = d.revision + 1, decided_at = NULL, changed_at = clock_timestamp(), due_at = clock_timestamp()
     -- A decision that is already due must get the time to finish.
     WHERE d.due_at IS NULL OR d.decided_at IS NOT NULL AND d.revision = coalesce($6::bigint, d.revision)
    RETURNING 1
)
SELECT pg_notify('surehook_schedule', '') FROM asked
