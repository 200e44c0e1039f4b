-- Changes a job, in whichever table it is. It waits for a step that is in progress.
--
-- $1  The job. The assignments can have further parameters.
--
-- {STATES}       The states in which the change applies.
-- {ASSIGNMENTS}  The change.
--
-- Returns the job's new state, or no row if nothing has changed.
WITH sending AS (
    UPDATE outbox_jobs SET {ASSIGNMENTS}, updated_at = clock_timestamp()
     WHERE job_id = $1 AND state IN ({STATES}) RETURNING state
), erasing AS (
    UPDATE outbox_purges SET {ASSIGNMENTS}, updated_at = clock_timestamp(), waiting_for = NULL
     WHERE job_id = $1 AND state IN ({STATES}) RETURNING state
)
SELECT state FROM sending UNION ALL SELECT state FROM erasing
