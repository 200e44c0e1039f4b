-- A physical clone looked like a failover, and sent to the original's receivers. The data now records the addresses by
-- which it is used. They are not in `home`, which 0.12.0 compares. Nor do they get a table, on which a worker with
-- privileges on single tables would have none.

ALTER TABLE outbox_identity ADD COLUMN addresses text[] NOT NULL DEFAULT '{}', ADD COLUMN server_start numeric;

COMMENT ON COLUMN outbox_identity.addresses IS 'The addresses by which servers and workers have used this database, the latest first. While it is empty, any address is adopted.';
COMMENT ON COLUMN outbox_identity.server_start IS 'Identifies the running PostgreSQL that they used last, by the epoch of its start. Any address of that server is adopted.';
