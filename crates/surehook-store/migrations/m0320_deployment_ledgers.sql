-- A commit contains the pushes before it, so an endpoint that sends only what has passed remembers their checks.

CREATE TABLE deployment_ledgers (
    endpoint_id uuid NOT NULL,
    repository_id uuid NOT NULL,
    ref bytea NOT NULL,
    ledger jsonb NOT NULL CHECK (jsonb_typeof(ledger) = 'object'),
    dismissed_event_ids uuid[] NOT NULL DEFAULT '{}',
    PRIMARY KEY (endpoint_id, repository_id, ref),
    FOREIGN KEY (endpoint_id, repository_id, ref) REFERENCES deployments ON DELETE CASCADE
);
COMMENT ON TABLE deployment_ledgers IS 'Internal. For each ref of an endpoint with send if-passed, the checks that have not succeeded since the last push that was sent. Rows outlive their events and statuses.';
COMMENT ON COLUMN deployment_ledgers.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN deployment_ledgers.repository_id IS 'The repository.';
COMMENT ON COLUMN deployment_ledgers.ref IS 'The full name of the ref.';
COMMENT ON COLUMN deployment_ledgers.ledger IS 'The unsent pushes with their debts, and the last push on which each check has succeeded.';
COMMENT ON COLUMN deployment_ledgers.dismissed_event_ids IS 'The pushes whose debts an operator has released, until the next decision enters that in the ledger.';
