-- Creates the table of applied migrations if it is missing.
--
-- {comment}  The table's comment, which shows whether its schema was chosen explicitly.
DO $$ BEGIN
    IF EXISTS (SELECT FROM pg_class WHERE oid = to_regclass('surehook_migrations')) THEN RETURN; END IF;
    CREATE TABLE surehook_migrations (
        component  text NOT NULL,
        name       text NOT NULL,
        text_hash  text NOT NULL,
        applied_at timestamptz NOT NULL DEFAULT now(),
        PRIMARY KEY (component, name)
    );
    COMMENT ON TABLE surehook_migrations IS '{comment}';
    COMMENT ON COLUMN surehook_migrations.component IS 'The set of migrations: outbox, repositories or inbox.';
    COMMENT ON COLUMN surehook_migrations.name IS 'The migration.';
    COMMENT ON COLUMN surehook_migrations.text_hash IS 'SHA-256 of its text, to detect a changed migration.';
    COMMENT ON COLUMN surehook_migrations.applied_at IS 'When it was applied.';
END $$;
