//! Finds out what a database lacks. Only reads, so a start with nothing due needs neither DDL nor ownership.

use std::collections::BTreeMap;

use super::functions::{self, Installed};
use super::ownership::OTHER_OWNERS;
use super::statements::{PARTITION_IS_MISSING, has_outbox};
use super::{Component, Migration, is_built_in};
use crate::postgres::error::DatabaseError;
use crate::postgres::session::Sql;
use crate::postgres::sql::RunStatement as _;
use crate::statement;

#[derive(Debug, Default)]
pub(super) struct Plan<'a> {
    /// With their components, in order. A component's functions are among them if they have changed.
    pub(super) migrations: Vec<(&'a str, Migration)>,
    /// The functions that have not changed, but must be installed again.
    pub(super) repairs: Vec<(&'a str, Migration)>,
    partition_is_due: bool,
    /// The schema has several owners, and the role could change an object of another one. No migration is needed.
    pub(super) may_have_strays: bool,
}

impl<'a> Plan<'a> {
    /// Fails if this version cannot use the database.
    pub(super) async fn read(sql: &impl Sql, components: &[Component<'a>]) -> Result<Self, DatabaseError> {
        statement!(READ_STATE = include_str!("sql/plan_state.sql"), PARTITION_IS_MISSING, OTHER_OWNERS);
        let state = sql.fetch_one(&READ_STATE, &[]).await?;
        let encoding: &str = state.try_get("encoding")?;
        if encoding != "UTF8" {
            return Err(DatabaseError::Unsuitable(format!(
                "the database's encoding is {encoding}, but UTF8 is needed; create it with: CREATE DATABASE … ENCODING 'UTF8' TEMPLATE template0"
            )));
        }
        let mut plan = Self::default();
        for &(component, migrations) in components {
            let applied = if state.try_get("has_history")? { hashes(sql, component).await? } else { BTreeMap::new() };
            refuse_newer_schema(component, migrations, &applied)?;
            for migration in migrations {
                if functions::is_entry(migration.name) {
                    match functions::compare(migration, &applied) {
                        Installed::Same if functions::need_repair(sql, migration).await? => {
                            plan.repairs.push((component, *migration));
                        }
                        Installed::Same => {}
                        Installed::Older => plan.migrations.push((component, *migration)),
                        Installed::Newer(name) => return Err(newer_schema(component, name)),
                    }
                    continue;
                }
                match applied.get(migration.name) {
                    None => plan.migrations.push((component, *migration)),
                    Some(hash) if *hash == migration.hash() => {}
                    Some(_) => {
                        let component = component.into();
                        let name = migration.name.into();
                        return Err(DatabaseError::MigrationChanged { component, name });
                    }
                }
            }
        }
        plan.partition_is_due = has_outbox(components) && state.try_get("lacks_partition")?;
        plan.may_have_strays = state.try_get("may_have_strays")?;
        Ok(plan)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.migrations.is_empty() && self.repairs.is_empty() && !self.partition_is_due
    }
}

/// The hashes of a component's applied migrations, by name.
async fn hashes(sql: &impl Sql, component: &str) -> Result<BTreeMap<String, String>, DatabaseError> {
    statement!(LIST_HASHES = "SELECT name, text_hash FROM surehook_migrations WHERE component = $1");
    sql.fetch_pairs(&LIST_HASHES, &[&component]).await
}

/// An older binary would ignore settings that it does not know, such as an endpoint's filters, and misdeliver events.
fn refuse_newer_schema(
    component: &str,
    migrations: &[Migration],
    applied: &BTreeMap<String, String>,
) -> Result<(), DatabaseError> {
    let is_known = |name: &str| functions::is_entry(name) || migrations.iter().any(|migration| migration.name == name);
    match applied.keys().rfind(|name| !is_known(name)) {
        // An application may apply its own component in several calls, each with a part of the list.
        Some(name) if is_built_in(component) => Err(newer_schema(component, name)),
        _ => Ok(()),
    }
}

fn newer_schema(component: &str, name: &str) -> DatabaseError {
    DatabaseError::Unsuitable(format!(
        "the database schema is newer than this version of surehook supports (unknown {component} migration {name}); \
         upgrade surehook, or restore a backup taken before the schema was upgraded"
    ))
}
