-- Records which release installs a component's functions, and fails if a later release has installed other ones.
DO $$
DECLARE
    latest record;
BEGIN
    SELECT name, text_hash, regexp_match(name, '(\d+)\.(\d+)\.(\d+)')::integer[] AS version INTO latest
      FROM surehook_migrations WHERE component = :component AND name LIKE 'functions %' ORDER BY 3 DESC LIMIT 1;
    IF latest.text_hash <> :hash AND latest.version > regexp_match(:name, '(\d+)\.(\d+)\.(\d+)')::integer[] THEN
        RAISE 'this script does not match the database, which has the newer %', latest.name
            USING HINT = 'Run surehook migrate --print against this database.';
    END IF;
    INSERT INTO surehook_migrations (component, name, text_hash) VALUES (:component, :name, :hash)
    ON CONFLICT (component, name) DO UPDATE SET text_hash = excluded.text_hash, applied_at = now()
    WHERE surehook_migrations.text_hash <> excluded.text_hash;
END $$;
