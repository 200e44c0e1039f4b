//! Keeps all objects of an installation with one owner, whichever member of that role logs in.
//!
//! An object that belongs to a login cannot be read by the next login or by a dump, and `DROP OWNED` removes it. So a
//! migration acts as the owner. An object that has another owner nevertheless is a *stray*, and is handed over by the
//! first service or migration whose role can do that. The SQL function `outbox_align_partition` does the same for new partitions.
//!
//! The owner can read the endpoints' secrets, so a new installation belongs to the login. The one exception is an empty
//! schema that an administrator has created, and that `--schema` names. The database's owner is never chosen for being
//! that: on managed services it is the application's role, and other logins are its members.

use std::collections::BTreeSet;

use super::{Component, Migration, functions, is_built_in};
use crate::postgres::error::DatabaseError;
use crate::postgres::schema::Schema;
use crate::postgres::session::Sql;
use crate::postgres::sql::RunStatement as _;
use crate::statements::{Fragment, Statement};
use crate::{fragment, statement};

const FOREIGN_OBJECTS: Fragment = fragment!(include_str!("sql/ownership_foreign_objects.sql"));

const CREATE_COMMANDS: [&str; 3] = ["CREATE TABLE ", "CREATE VIEW ", "CREATE FUNCTION "];

/// A subquery with each `holder` of objects in the schema, except the owner of `surehook_migrations`. It is usually empty,
/// which spares the search for names in all migrations.
pub(super) const OTHER_OWNERS: &str = "
    (SELECT o.holder FROM pg_class AS history
      CROSS JOIN LATERAL (SELECT relowner FROM pg_class WHERE relnamespace = history.relnamespace
                           UNION SELECT proowner FROM pg_proc WHERE pronamespace = history.relnamespace) AS o (holder)
      WHERE history.oid = to_regclass('surehook_migrations') AND o.holder <> history.relowner)";

/// The objects that belong to other roles than the installation's owner.
#[derive(Clone, Debug)]
pub struct StrayObjects {
    /// The names of those roles.
    pub roles: Vec<String>,
    /// One statement for each object, which gives it to the owner.
    pub repairs: Vec<String>,
}

impl StrayObjects {
    /// What is wrong.
    pub fn problem(&self) -> String {
        format!(
            "some of surehook's tables or functions belong to {} instead of the owner of the others, so backups can \
             fail, and DROP OWNED would destroy them",
            self.roles.join(", ")
        )
    }

    /// What an operator should do.
    pub fn remedy(&self) -> String {
        format!("Run as {}, or as a superuser: {}", self.roles.join(" and "), self.repairs.join(" "))
    }
}

/// Finds the strays among the objects of these components, all of whose migrations must have been applied.
pub async fn find_strays(
    client: &impl Sql,
    components: &[Component<'_>],
) -> Result<Option<StrayObjects>, DatabaseError> {
    statement!(HAS_OTHER_OWNERS = "SELECT EXISTS (SELECT FROM {OTHER_OWNERS} AS o)", OTHER_OWNERS);
    if !client.fetch_one(&HAS_OTHER_OWNERS, &[]).await?.try_get::<_, bool>(0)? {
        return Ok(None);
    }

    match OwnedObjects::of(components, &[]) {
        Some(objects) => objects.find_strays(client).await,
        None => Ok(None),
    }
}

/// The objects that surehook's own migrations define. The schema may also hold an application's.
pub(super) struct OwnedObjects {
    /// The table whose owner is the installation's, as an SQL literal.
    main_table: &'static str,
    /// An SQL literal with an array.
    pub(super) names: String,
}

impl OwnedObjects {
    /// Leaves out the `pending` migrations, whose names an application may still use. `None` if no migration remains.
    pub(super) fn of(components: &[Component<'_>], pending: &[(&str, Migration)]) -> Option<Self> {
        let mut names = BTreeSet::new();
        for &(component, migrations) in components.iter().filter(|(name, _)| is_built_in(name)) {
            for migration in migrations {
                if !pending.iter().any(|(of, other)| *of == component && other.name == migration.name) {
                    names.extend(created_names(migration.sql));
                }
            }
        }
        if names.is_empty() {
            return None;
        }

        names.insert("surehook_migrations");
        let is_receiver = components.iter().all(|(name, _)| *name == "inbox");
        Some(Self {
            main_table: if is_receiver { "'inbox_builds'" } else { "'outbox_lanes'" },
            names: format!("'{{{}}}'::text[]", Vec::from_iter(names).join(",")),
        })
    }

    /// The statement that acts as the owner. A new installation can get the owner of `named_schema`.
    pub(super) fn become_owner(&self, named_schema: Option<&Schema>) -> Statement {
        become_owner(self, &named_schema.map_or("NULL".to_owned(), |name| format!("'{name}'")))
    }

    /// The statement that repairs the strays, as far as the role and the locks allow.
    pub(super) fn hand_over(&self) -> Statement {
        hand_over(self)
    }

    pub(super) async fn find_strays(&self, client: &impl Sql) -> Result<Option<StrayObjects>, DatabaseError> {
        let row = client.fetch_one(&list_strays(self), &[]).await?;
        let Some(roles) = row.try_get("roles")? else { return Ok(None) };
        Ok(Some(StrayObjects { roles, repairs: row.try_get("repairs")? }))
    }

    pub(super) fn example() -> Self {
        Self { main_table: "'outbox_lanes'", names: "'{outbox_events}'::text[]".into() }
    }
}

/// The names of the tables, views and functions that a migration creates.
fn created_names(sql: &str) -> Vec<&str> {
    let mut names = functions::names(sql);
    for command in CREATE_COMMANDS {
        for definition in sql.split(command).skip(1) {
            // A partition's name is a placeholder, such as `%I`.
            let name = definition.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next();
            names.extend(name.filter(|name| !name.is_empty()));
        }
    }
    names
}

statement! {
    fn become_owner(objects: &OwnedObjects, named_schema: &str) = include_str!("sql/ownership_become_owner.sql"),
        FOREIGN_OBJECTS,
        MAIN_TABLE = objects.main_table,
        NAMES = objects.names,
        NAMED_SCHEMA = named_schema;
    shapes = [become_owner(&OwnedObjects::example(), "'hooks'")];
}

statement! {
    fn hand_over(objects: &OwnedObjects) = include_str!("sql/ownership_hand_over.sql"),
        FOREIGN_OBJECTS,
        MAIN_TABLE = objects.main_table,
        NAMES = objects.names;
    shapes = [hand_over(&OwnedObjects::example())];
}

statement! {
    fn list_strays(objects: &OwnedObjects) = "
        SELECT array_agg(DISTINCT f.holder::regrole::text) AS roles, array_agg(f.repair ORDER BY f.repair) AS repairs
          FROM ({FOREIGN_OBJECTS}) AS f WHERE f.is_stray",
        FOREIGN_OBJECTS,
        MAIN_TABLE = objects.main_table,
        NAMES = objects.names;
    shapes = [list_strays(&OwnedObjects::example())];
}
