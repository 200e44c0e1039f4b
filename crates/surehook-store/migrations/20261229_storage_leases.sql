-- Allows one active server per storage. Two servers on copies of a directory would undo each other's captures.

CREATE TABLE storage_leases (
    storage_id uuid PRIMARY KEY REFERENCES storages ON DELETE CASCADE,
    epoch bigint NOT NULL DEFAULT 1 CHECK (epoch > 0),
    server_id uuid,
    node text NOT NULL,
    directory text,
    process text,
    expires_at timestamptz NOT NULL
);
COMMENT ON TABLE storage_leases IS 'The active server of each storage. Servers of release 0.2.0 and earlier take no lease.';
COMMENT ON COLUMN storage_leases.storage_id IS 'The storage.';
COMMENT ON COLUMN storage_leases.epoch IS 'Increases with each acquisition. A server''s capture commits only in its own epoch.';
COMMENT ON COLUMN storage_leases.server_id IS 'The process that holds the lease. NULL after a graceful stop.';
COMMENT ON COLUMN storage_leases.node IS 'Its host name and process id, for display.';
COMMENT ON COLUMN storage_leases.directory IS 'The boot, device and inode of the file that it keeps locked, by which its restart is recognized.';
COMMENT ON COLUMN storage_leases.process IS 'Its boot, process namespace and process id, by which its restart is recognized if that file is missing.';
COMMENT ON COLUMN storage_leases.expires_at IS 'A standby may take over after this time.';

CREATE TABLE storage_standbys (
    server_id uuid PRIMARY KEY,
    storage_id uuid NOT NULL REFERENCES storages ON DELETE CASCADE,
    node text NOT NULL,
    seen_at timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE storage_standbys IS 'The servers that wait for a lease, for display.';
COMMENT ON COLUMN storage_standbys.server_id IS 'The process.';
COMMENT ON COLUMN storage_standbys.storage_id IS 'The storage.';
COMMENT ON COLUMN storage_standbys.node IS 'Its host name and process id.';
COMMENT ON COLUMN storage_standbys.seen_at IS 'Its last heartbeat.';
