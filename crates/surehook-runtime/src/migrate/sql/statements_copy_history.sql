-- Copies the list of applied migrations into the comment on the table's primary key, if it differs and this role may. A
-- dump without data keeps comments, and schema_only.sql restores the list from this one.
DO $$
DECLARE
    entries text := (SELECT json_agg(json_build_array(component, name, text_hash)
                                     ORDER BY component COLLATE "C", name COLLATE "C")
                       FROM surehook_migrations);
    primary_key name;
BEGIN
    SELECT k.conname INTO primary_key FROM pg_constraint AS k JOIN pg_class AS c ON c.oid = k.conrelid
     WHERE c.oid = 'surehook_migrations'::regclass AND k.contype = 'p' AND pg_has_role(c.relowner, 'USAGE')
       AND obj_description(k.oid, 'pg_constraint') IS DISTINCT FROM entries;
    IF FOUND THEN
        EXECUTE format('COMMENT ON CONSTRAINT %I ON surehook_migrations IS %L', primary_key, entries);
    END IF;
END $$;
