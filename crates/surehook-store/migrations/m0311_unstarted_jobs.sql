-- A GitLab job has no status until it starts, but a deployment can depend on it.

ALTER TABLE status_origins ADD COLUMN unstarted_jobs text;

COMMENT ON COLUMN status_origins.unstarted_jobs IS
    'For a pipeline, a JSON array of the jobs that must succeed and have not started. NULL: none.';
