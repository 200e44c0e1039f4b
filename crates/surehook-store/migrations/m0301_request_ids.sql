-- Identifies a deployment's request, so that a worker can record its end, or withdraw it, however late that is.

ALTER TABLE deployments ADD COLUMN request_id uuid;
COMMENT ON COLUMN deployments.request_id IS 'Identifies the last request until its end is recorded.';
COMMENT ON COLUMN deployments.decided_at IS 'When the decision was checked against the ref on disk. NULL: its facts have changed since.';
