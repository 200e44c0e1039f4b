-- A dump without data has surehook's tables, but neither the list of applied migrations nor the rows that they inserted.
-- The list is restored from its copy in a comment.
DO $$
DECLARE
    history regclass := to_regclass('surehook_migrations');
    recorded text := (SELECT obj_description(oid, 'pg_constraint') FROM pg_constraint WHERE conrelid = history AND contype = 'p');
BEGIN
    IF history IS NULL THEN RETURN; END IF;
    IF EXISTS (SELECT FROM surehook_migrations) THEN RETURN; END IF;
    IF recorded IS NULL THEN
        IF coalesce(to_regclass('outbox_lanes'), to_regclass('inbox_builds')) IS NULL THEN RETURN; END IF;
        RAISE 'this database has surehook''s tables but not their version, as after a schema-only dump from before 0.5.0 or with --no-comments; run surehook migrate on the original database, and dump it again with its comments'
            USING HINT = 'If the original is gone, drop surehook''s tables and functions, and run surehook migrate here.';
    END IF;
    INSERT INTO surehook_migrations (component, name, text_hash)
    SELECT entry ->> 0, entry ->> 1, entry ->> 2 FROM json_array_elements(recorded::json) AS entry;
    IF to_regclass('outbox_lanes') IS NOT NULL THEN
        INSERT INTO outbox_retention DEFAULT VALUES ON CONFLICT DO NOTHING;
        INSERT INTO outbox_identity (identity, since, restored)
        VALUES (outbox_database_identity(), clock_timestamp(), false) ON CONFLICT DO NOTHING;
        IF to_regproc('outbox_move_home') IS NOT NULL THEN
            PERFORM outbox_move_home();
        END IF;
        INSERT INTO outbox_master_key (key_id) VALUES ('none') ON CONFLICT DO NOTHING;
    END IF;
    IF to_regclass('surehook_installation') IS NOT NULL THEN
        INSERT INTO surehook_installation DEFAULT VALUES ON CONFLICT DO NOTHING;
    END IF;
END $$;
