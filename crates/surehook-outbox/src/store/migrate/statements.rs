//! The SQL around the migrations, shared by a direct run and a printed script.

use super::{Component, is_built_in, secures_functions};
use crate::store::schema::{Schema, set_search_path};

pub(super) const FUNCTIONS: &str = include_str!("functions.sql");

const RESTORE_HISTORY: &str = include_str!("schema_only.sql");

/// A dump without data keeps comments, and `schema_only.sql` reads this one.
const COPY_HISTORY: &str = "DO $$
DECLARE
    entries text := (SELECT json_agg(json_build_array(component, name, text_hash) ORDER BY component COLLATE \"C\", name COLLATE \"C\")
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
";

/// After a long shutdown, or a restore of an old backup, nothing can be written until this week's partitions exist.
pub(super) const PARTITION_IS_MISSING: &str =
    r#"to_regclass('outbox_events' || to_char(now() AT TIME ZONE 'UTC', '_IYYY"w"IW')) IS NULL"#;

/// The comment on `surehook_migrations` if its schema was chosen explicitly. `functions.sql` reads it too.
pub(super) const IN_NAMED_SCHEMA: &str = "Applied migrations. Run surehook with --schema to use this installation.";

const LOCK: &str = "SET LOCAL client_min_messages = warning;
DO $$ BEGIN PERFORM pg_advisory_xact_lock(hashtextextended('surehook migrations', 0)); END $$;
";

const NARROW_SEARCH_PATH: &str = "-- Use one schema: that of the installation, or else the current one.
DO $$ BEGIN
    PERFORM set_config('search_path', coalesce(
        (SELECT relnamespace::regnamespace::text FROM pg_class WHERE oid = to_regclass('surehook_migrations')),
        quote_ident(current_schema()), ''), true);
END $$;
";

const BECOME_OWNER: &str = "-- If an administrator upgrades an installation, new objects still belong to its owner.
DO $$ BEGIN
    PERFORM set_config('role', pg_get_userbyid(l.relowner), true) FROM pg_class AS l
      WHERE l.oid = to_regclass('outbox_lanes') AND pg_has_role(l.relowner, 'USAGE')
        AND pg_has_role(session_user, l.relowner,
                        CASE WHEN current_setting('server_version_num')::integer < 160000 THEN 'MEMBER' ELSE 'SET' END)
        AND has_schema_privilege(l.relowner, l.relnamespace, 'CREATE')
        AND NOT EXISTS (SELECT FROM pg_class AS c WHERE c.relnamespace = l.relnamespace AND c.relowner <> l.relowner
                           AND c.relname ~ '^(outbox_.*|repositories|surehook_migrations)$');
END $$;
";

/// Locks out other migrations, and selects the schema and the role for the rest of the transaction.
pub(super) fn enter(schema: Option<&Schema>, components: &[Component<'_>]) -> String {
    let mut sql = LOCK.to_owned();
    match schema {
        // CREATE SCHEMA IF NOT EXISTS needs the CREATE privilege on the database even if the schema exists.
        Some(name) => sql.push_str(&format!(
            "DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '{name}') THEN CREATE SCHEMA {}; END IF;
END $$;
{}
",
            name.quoted(),
            set_search_path("LOCAL", schema)
        )),
        None if components.iter().all(|(name, _)| is_built_in(name)) => sql.push_str(NARROW_SEARCH_PATH),
        // An application's own migrations can depend on the rest of its search path.
        None => {}
    }
    if has_outbox(components) {
        sql.push_str(BECOME_OWNER);
    }
    sql
}

/// Creates the table of applied migrations if it is missing, or refills it if a dump has left out its rows.
pub(super) fn create_history(schema: Option<&Schema>) -> String {
    let comment = if schema.is_some() { IN_NAMED_SCHEMA } else { "Applied migrations." };
    format!(
        "{RESTORE_HISTORY}DO $$ BEGIN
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
"
    )
}

/// The repeatable steps that follow the migrations.
pub(super) fn finish(components: &[Component<'_>], functions_are_due: bool) -> String {
    let mut sql = COPY_HISTORY.to_owned();
    if functions_are_due && secures_functions(components) {
        sql.push_str(FUNCTIONS);
    }
    if has_outbox(components) {
        sql.push_str(&format!(
            "DO $$ BEGIN\n    PERFORM outbox_ensure_partitions() WHERE {PARTITION_IS_MISSING};\nEND $$;\n"
        ));
    }
    sql
}

pub(super) fn has_outbox(components: &[Component<'_>]) -> bool {
    components.iter().any(|(name, migrations)| *name == "outbox" && !migrations.is_empty())
}
