-- Starts the oldest queued build whose repository has no earlier open build and no running one. Returns it, or no row.
--
-- $1  The receiver.
-- $2  The parent of the build directories, with a final slash.
--
-- {RUNNING_COLUMNS}  The columns of a `RunningBuild`.

WITH RECURSIVE heads AS (
    -- The first open build of each repository. Each step jumps to the next repository in the index `inbox_builds_open`,
    -- so the length of the queues does not affect the cost.
    (SELECT repository_key, build_id, state FROM inbox_builds
      WHERE state IN ('queued', 'running') ORDER BY repository_key, build_id LIMIT 1)
    UNION ALL
    SELECT following.repository_key, following.build_id, following.state FROM heads CROSS JOIN LATERAL (
        SELECT b.repository_key, b.build_id, b.state FROM inbox_builds AS b
         WHERE b.state IN ('queued', 'running') AND b.repository_key > heads.repository_key
         ORDER BY b.repository_key, b.build_id LIMIT 1) AS following
),
taken AS MATERIALIZED (
    -- MATERIALIZED chooses and locks only once. `b.state` is checked again if another receiver has just changed the
    -- row.
    SELECT b.build_id FROM heads JOIN inbox_builds AS b ON b.build_id = heads.build_id
     WHERE heads.state = 'queued' AND b.state = 'queued'
       -- A build with a higher number can be running if it was committed first.
       AND NOT EXISTS (SELECT 1 FROM inbox_builds AS other
                        WHERE other.repository_key = heads.repository_key AND other.state = 'running')
     ORDER BY b.build_id LIMIT 1 FOR UPDATE OF b SKIP LOCKED
)
UPDATE inbox_builds AS b
   SET state = 'running', attempt = 1, receiver_id = $1, folder = $2::bytea || convert_to(b.build_id::text, 'UTF8'),
       started_at = now()
  FROM taken WHERE b.build_id = taken.build_id
RETURNING {RUNNING_COLUMNS}
