-- A rename can take a repository out of an endpoint's group or glob, or take an endpoint with it and leave the name to a
-- new repository. A health check reports the pushes that the endpoint then misses.

CREATE TABLE repository_departures (
    repository_id uuid NOT NULL REFERENCES repositories ON DELETE CASCADE,
    endpoint_id uuid NOT NULL,
    former_name text NOT NULL,
    former_endpoint_ids uuid[] NOT NULL,
    renamed_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (endpoint_id, repository_id)
);

COMMENT ON TABLE repository_departures IS 'The renames after which an endpoint may miss pushes. Setting its scopes deletes its rows.';
COMMENT ON COLUMN repository_departures.repository_id IS 'The renamed repository.';
COMMENT ON COLUMN repository_departures.endpoint_id IS 'An endpoint that had deliveries from it and no longer covers it, or that followed the rename of a watched repository.';
COMMENT ON COLUMN repository_departures.former_name IS 'Its name before the rename.';
COMMENT ON COLUMN repository_departures.former_endpoint_ids IS 'All endpoints that covered that name. Any other that covers the repository is a successor.';
COMMENT ON COLUMN repository_departures.renamed_at IS 'When it lost that name.';
