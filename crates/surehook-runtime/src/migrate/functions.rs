//! Installs a component's SQL functions from their source files, `sql/*.sql` in its crate.
//!
//! The files together are the last entry of the component's list, and are applied again whenever their text has changed.
//! The entry is named after the release, as in `functions 0.12.0`, so the history shows whose functions a database has.
//! A release that finds different functions from a later one refuses the database, as it does for an unknown migration.

use std::collections::BTreeMap;

use super::{Migration, dollar_quoted, literal};
use crate::postgres::error::DatabaseError;
use crate::postgres::session::Sql;
use crate::postgres::sql::RunStatement as _;
use crate::statement;

/// How a database's functions compare with those of this release.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Installed<'a> {
    Same,
    /// They are from an earlier release, or from another build of this one.
    Older,
    /// With the name of their entry in the history.
    Newer(&'a str),
}

/// Whether this entry of a list or of the history stands for functions, and not for a migration.
pub(super) fn is_entry(name: &str) -> bool {
    name.starts_with("functions ")
}

/// `applied` has the hashes of the component's history, by name.
pub(super) fn compare<'a>(entry: &Migration, applied: &'a BTreeMap<String, String>) -> Installed<'a> {
    let latest = applied.iter().filter(|(name, _)| is_entry(name)).max_by_key(|(name, _)| version(name));
    match latest {
        Some((_, hash)) if *hash == entry.hash() => Installed::Same,
        Some((name, _)) if version(name) > version(entry.name) => Installed::Newer(name),
        _ => Installed::Older,
    }
}

/// Whether a schema rename or a restore has undone a part of the installed functions.
pub(super) async fn need_repair(sql: &impl Sql, entry: &Migration) -> Result<bool, DatabaseError> {
    statement!(NEED_REPAIR = include_str!("sql/functions_need_repair.sql"));
    sql.fetch_value(&NEED_REPAIR, &[&names(entry.sql)]).await
}

/// The SQL that records and installs the functions. May be repeated.
pub(super) fn install(component: &str, entry: &Migration) -> String {
    let record = include_str!("sql/functions_record.sql")
        .replace(":component", &literal(component))
        .replace(":name", &literal(entry.name))
        .replace(":hash", &literal(&entry.hash()));
    let install = include_str!("sql/functions_install.sql").replace(":source", &dollar_quoted("source", entry.sql));
    format!("{record}\n{install}")
}

/// The SQL that revokes from PUBLIC those functions of the list that run as their owner, in any release's version.
pub(super) async fn revocations(sql: &impl Sql, migrations: &[Migration]) -> Result<String, DatabaseError> {
    statement!(
        LIST_REVOCATIONS = "
        SELECT coalesce(string_agg(format('REVOKE EXECUTE ON FUNCTION %s FROM PUBLIC;', p.oid::regprocedure), ' '), '')
          FROM pg_class AS history JOIN pg_proc AS p ON p.pronamespace = history.relnamespace
         WHERE history.oid = to_regclass('surehook_migrations') AND p.proname = ANY ($1::text[]::name[]) AND p.prosecdef
           AND format('search_path=%s, pg_temp', p.pronamespace::regnamespace) = ANY (p.proconfig)"
    );
    let names = Vec::from_iter(migrations.iter().flat_map(|migration| names(migration.sql)));
    sql.fetch_value(&LIST_REVOCATIONS, &[&names]).await
}

/// The functions that a source file defines.
pub(super) fn names(source: &str) -> Vec<&str> {
    let definitions = source.split("\nCREATE OR REPLACE FUNCTION ").skip(1);
    definitions.filter_map(|definition| definition.split_once('(')).map(|(name, _)| name).collect()
}

/// The major, minor and patch numbers in the name of an entry.
fn version(name: &str) -> Vec<u64> {
    name.split(|c: char| !c.is_ascii_digit()).filter_map(|number| number.parse().ok()).take(3).collect()
}
