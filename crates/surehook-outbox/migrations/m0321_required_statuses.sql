-- Lets an endpoint name the statuses that a commit needs before it is deployed.

ALTER TABLE endpoints ADD COLUMN require_status text[] NOT NULL DEFAULT '{}'
    CHECK (array_position(require_status, NULL) IS NULL);
COMMENT ON COLUMN endpoints.require_status IS 'With send if-passed, the contexts that must have succeeded on a commit before it is sent.';
