-- Forgets the errors of the reads for a connection's open builds. Returns their repositories and commits.
--
-- $1  The connection.
--
-- {RESTARTS_DEADLINE}  The forge was unavailable while the build was awaited, so its deadline starts again.
-- {IS_OPEN}            The build `b` is expected, running or missing. See expected.rs.

WITH cleared AS (
    UPDATE expected_builds AS b
       SET forge_tried_at = clock_timestamp(), forge_problem = NULL, forge_error = NULL,
           counted_from = CASE WHEN {RESTARTS_DEADLINE} THEN now() ELSE counted_from END,
           interruptions = interruptions + CASE WHEN {RESTARTS_DEADLINE} THEN 1 ELSE 0 END
     WHERE {IS_OPEN} AND b.forge_error IS NOT NULL
       AND b.repository_id IN (SELECT repository_id FROM remotes WHERE connection_id = $1)
    RETURNING repository_id, commit_sha
)
SELECT DISTINCT repository_id, commit_sha FROM cleared ORDER BY 1, 2
