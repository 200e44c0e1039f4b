-- A forge's webhooks are stored even if no endpoint selects them, so that a backfill can send them later. Anyone who can
-- comment on a repository causes them, so their size is limited per day.

CREATE TABLE forge_unselected_hooks (
    connection_id uuid PRIMARY KEY REFERENCES forges ON DELETE CASCADE,
    day date NOT NULL,
    bytes bigint NOT NULL CHECK (bytes >= 0)
);
COMMENT ON TABLE forge_unselected_hooks IS 'Counts the webhooks of a connection that no endpoint selected when they arrived.';
COMMENT ON COLUMN forge_unselected_hooks.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_unselected_hooks.day IS 'The day of the last one, in UTC.';
COMMENT ON COLUMN forge_unselected_hooks.bytes IS 'Their size on that day, including those beyond the limit, which were not stored.';
