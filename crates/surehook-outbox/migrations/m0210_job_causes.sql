-- Every worker that runs on this schema limits a replay to its cause.
ALTER TABLE outbox_jobs DROP CONSTRAINT outbox_jobs_cause_needs_newer_worker;
COMMENT ON COLUMN outbox_jobs.cause_checked_id IS 'Unused. Release 0.11.0 still writes it.';
