-- An owner's token can manage that owner's endpoints. Release 0.11.0 does not read these columns, so it takes such a
-- token for one that only reads.

ALTER TABLE tokens
    ADD COLUMN manage boolean NOT NULL DEFAULT false,
    ADD COLUMN event_types text[] NOT NULL DEFAULT '{}',
    ADD CONSTRAINT tokens_manage_check CHECK (manage = (cardinality(event_types) > 0) AND (owner IS NOT NULL OR NOT manage));
COMMENT ON COLUMN tokens.owner IS 'The token is only for the endpoints with this endpoints.owner, and their deliveries. NULL for other tokens.';
COMMENT ON COLUMN tokens.manage IS 'Whether an owner''s token can also change those endpoints, and send their deliveries again.';
COMMENT ON COLUMN tokens.event_types IS 'The names and globs of the event types that a managing token can select.';

CREATE TABLE owner_changes (
    owner text PRIMARY KEY,
    changes integer NOT NULL CHECK (changes > 0),
    period_ends_at timestamptz NOT NULL
);
COMMENT ON TABLE owner_changes IS 'Limits the rate of the changes that the tokens of an owner request. The lock of a row orders that owner''s new endpoints.';
COMMENT ON COLUMN owner_changes.owner IS 'The tokens.owner.';
COMMENT ON COLUMN owner_changes.changes IS 'The requests in the current period.';
COMMENT ON COLUMN owner_changes.period_ends_at IS 'One minute after the first of those requests.';
