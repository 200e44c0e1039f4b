//! The SQL around the migrations, shared by a direct run and a printed script.

use super::ownership::OwnedObjects;
use super::{Component, PARTITION_RANGES, is_built_in, privileges};
use crate::fragment;
use crate::postgres::schema::{Schema, set_search_path};
use crate::statements::Fragment;

const RESTORE_HISTORY: &str = include_str!("schema_only.sql");

const CREATE_HISTORY: Fragment = fragment!(include_str!("sql/statements_create_history.sql"));

const COPY_HISTORY: Fragment = fragment!(include_str!("sql/statements_copy_history.sql"));

/// After a long shutdown, or a restore of an old backup, nothing can be written until this week's partitions exist.
pub(super) const PARTITION_IS_MISSING: Fragment =
    fragment!("(SELECT count(*) < 4 FROM {PARTITION_RANGES} AS p WHERE p.range @> now())", PARTITION_RANGES);

/// The comment on `surehook_migrations` if its schema was chosen explicitly. A migration reads it too.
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

const APPLY_ROW_SECURITY: &str = "-- Row security must not wait for a worker.
DO $$ BEGIN
    IF EXISTS (SELECT FROM pg_class AS main JOIN pg_class AS c USING (relnamespace)
                WHERE main.oid = 'outbox_lanes'::regclass AND c.relrowsecurity) THEN
        PERFORM outbox_align_partitions('{outbox_events, outbox_bodies, outbox_deliveries, outbox_attempts}');
    END IF;
END $$;
";

/// Locks out other migrations, and selects the schema and the role for the rest of the transaction.
pub(super) fn enter(schema: Option<&Schema>, components: &[Component<'_>]) -> String {
    let mut sql = LOCK.to_owned();

    // An application's own migrations can depend on the rest of its search path, and on their role.
    let are_built_in = components.iter().all(|(name, _)| is_built_in(name));
    if schema.is_some() {
        sql.push_str(&format!("{}\n", set_search_path("LOCAL", schema)));
    } else if are_built_in {
        sql.push_str(NARROW_SEARCH_PATH);
    }

    if let Some(objects) = OwnedObjects::of(components, &[]) {
        sql.push_str(&format!("{}\n", objects.become_owner(schema.filter(|_| are_built_in)).text()));
    }

    // CREATE SCHEMA IF NOT EXISTS needs the CREATE privilege on the database even if the schema exists.
    if let Some(name) = schema {
        sql.push_str(&format!(
            "DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '{name}') THEN CREATE SCHEMA {}; END IF;
END $$;
",
            name.quoted()
        ));
    }
    sql
}

/// Creates the table of applied migrations if it is missing, or refills it if a dump has left out its rows.
pub(super) fn create_history(schema: Option<&Schema>) -> String {
    let comment = if schema.is_some() { IN_NAMED_SCHEMA } else { "Applied migrations." };
    format!("{RESTORE_HISTORY}{}\n", CREATE_HISTORY.to_string().replace("{comment}", comment))
}

/// The repeatable steps that follow the migrations.
pub(super) fn finish(components: &[Component<'_>]) -> String {
    let mut sql = format!("{COPY_HISTORY}\n");
    // New partitions then copy the grants that remain.
    sql.push_str(&privileges::secure_new_objects(components));
    if has_outbox(components) {
        sql.push_str(&format!(
            "DO $$ BEGIN\n    PERFORM outbox_ensure_partitions() WHERE {PARTITION_IS_MISSING};\nEND $$;\n"
        ));
        sql.push_str(APPLY_ROW_SECURITY);
    }
    if let Some(objects) = OwnedObjects::of(components, &[]) {
        sql.push_str(&format!("{}\n", objects.hand_over().text()));
    }
    sql
}

pub(super) fn has_outbox(components: &[Component<'_>]) -> bool {
    components.iter().any(|(name, migrations)| *name == "outbox" && !migrations.is_empty())
}
