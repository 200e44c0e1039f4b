-- The self-check proves that commits work by writing here, and `doctor` shows the result.

CREATE TABLE self_checks (
    process_id uuid PRIMARY KEY,
    node text NOT NULL,
    steps text NOT NULL DEFAULT '',
    failure text CHECK (failure <> ''),
    checked_at timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE self_checks IS 'The latest self-check of each server and worker, for display. A row expires after three minutes.';
COMMENT ON COLUMN self_checks.process_id IS 'The process.';
COMMENT ON COLUMN self_checks.node IS 'Its host name and process id.';
COMMENT ON COLUMN self_checks.steps IS 'The steps that passed, with their times.';
COMMENT ON COLUMN self_checks.failure IS 'The step that failed, and why. NULL if all passed.';
COMMENT ON COLUMN self_checks.checked_at IS 'When the row was written.';
