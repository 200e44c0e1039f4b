-- A worker on a copy of the database sent to the original's receivers. The data now records where it may be sent from.

CREATE VIEW outbox_marker AS SELECT true AS is_marker;
COMMENT ON VIEW outbox_marker IS 'Internal. Only its oid is used, to distinguish this database from its copies.';
COMMENT ON COLUMN outbox_marker.is_marker IS 'Always true.';

CREATE FUNCTION outbox_location()
RETURNS jsonb
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    RETURN jsonb_build_object(
        'marker', to_regclass('outbox_marker')::oid::bigint,
        'database', (SELECT oid::bigint FROM pg_database WHERE datname = current_database()),
        'version', current_setting('server_version_num')::integer / 10000);
END $$;

ALTER TABLE outbox_identity ADD COLUMN home jsonb NOT NULL DEFAULT outbox_location();

-- The dump of an earlier release is a copy too. Its identity begins with the oid of the original's table.
UPDATE outbox_identity SET home = '{}' WHERE split_part(identity, '/', 1) <> 'outbox_lanes'::regclass::oid::text;

COMMENT ON COLUMN outbox_identity.home IS 'The value of outbox_location() in the database that may send this data. Any other is a copy.';
