-- A process that was killed soon after every start replaced itself in time, and so opened no alert.

CREATE TABLE process_starts (
    process_id uuid PRIMARY KEY,
    node text NOT NULL,
    started_at timestamptz NOT NULL DEFAULT now(),
    seen_at timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE process_starts IS 'Internal. A new server or worker. It deletes its row when it stops in order or has run for five minutes.';
COMMENT ON COLUMN process_starts.process_id IS 'Random for each start.';
COMMENT ON COLUMN process_starts.node IS 'The host name.';
COMMENT ON COLUMN process_starts.started_at IS 'When the process started.';
COMMENT ON COLUMN process_starts.seen_at IS 'When it was last known to run.';
