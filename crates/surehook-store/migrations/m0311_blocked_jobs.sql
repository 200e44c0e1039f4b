-- A pipeline that waits for a manual job holds a deployment only if a usual job is among those that follow it.

ALTER TABLE status_origins ADD COLUMN blocked_jobs text[];

COMMENT ON COLUMN status_origins.blocked_jobs IS
    'For a pipeline that waits for a manual job, the names of the jobs that follow it. NULL: none.';
