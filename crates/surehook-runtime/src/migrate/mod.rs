//! Applies pending migrations and changed functions in order, in one transaction, under an advisory lock.

mod functions;
mod locks;
pub mod ownership;
mod plan;
pub mod privileges;
mod script;
mod statements;

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};
use tokio_postgres::error::SqlState;

use self::ownership::OwnedObjects;
use self::plan::Plan;
pub use self::script::{pending_script, script};
use crate::error::error_chain;
use crate::postgres::database::Database;
use crate::postgres::error::DatabaseError;
use crate::postgres::session::Sql;
use crate::postgres::sql::RunStatement as _;
use crate::statements::Fragment;
use crate::{fragment, statement};

/// One schema change. Its text must not change once it is applied, because its hash is checked.
///
/// The last entry of a built-in list is an exception. It has the SQL functions, and is applied again when they change.
#[derive(Clone, Copy, Debug)]
pub struct Migration {
    /// A unique name that starts with a date. The position in the list, not the name, determines the order.
    pub name: &'static str,
    /// The statements.
    pub sql: &'static str,
}

/// Lists migrations by name. Each is the file `migrations/NAME.sql` of the calling crate.
///
/// The list may start with `functions: [NAME, …];`. Those are the files `sql/NAME.sql`, which become its last entry.
#[macro_export]
macro_rules! migrations {
    ($(functions: [$($file:literal),+ $(,)?];)? $($name:literal),+ $(,)?) => {
        &[
            $($crate::migrate::Migration {
                name: $name,
                sql: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/migrations/", $name, ".sql")),
            },)+
            $($crate::migrate::Migration {
                name: concat!("functions ", env!("CARGO_PKG_VERSION")),
                sql: concat!($(include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/sql/", $file, ".sql")), "\n"),+),
            },)?
        ]
    };
}

/// A subquery with the `parent` and the `range` of each partition. The name of a partition does not show its range.
pub const PARTITION_RANGES: Fragment = fragment!(include_str!("sql/partition_ranges.sql"));

/// An application's own migrations, and the creation of a partition, do not lock their tables in advance.
const DEADLOCK_RETRIES: usize = 5;

/// The name of a set of migrations, and its members in order.
pub type Component<'a> = (&'a str, &'a [Migration]);

/// The result of [`migrate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migrated {
    /// This many migrations were applied now.
    Applied(usize),
    /// Nothing was due.
    UpToDate,
}

/// Brings the schema of `component` up to date atomically. May be repeated, also from several processes at once.
///
/// Fails behind an undeclared transaction pooler ([`Database::refuse_unknown_pooler`]), and if a newer release has
/// migrated the schema.
pub async fn migrate(
    database: &Database,
    component: &str,
    migrations: &[Migration],
) -> Result<Migrated, DatabaseError> {
    migrate_all(database, &[(component, migrations)]).await
}

/// Like [`migrate`], for several components in one transaction. Creates the database's [`Schema`](crate::postgres::schema::Schema) if it
/// is missing, and gives the owner of the tables any that belong to this login. If nothing is due, it runs no DDL and does
/// not wait for the lock.
pub async fn migrate_all(database: &Database, components: &[Component<'_>]) -> Result<Migrated, DatabaseError> {
    database.refuse_unknown_pooler().await?;
    let session = database.session().await?;
    refuse_read_only(&session).await?;
    let plan = Plan::read(&session, components).await?;
    if plan.may_have_strays
        && let Some(objects) = OwnedObjects::of(components, &plan.migrations)
        && let Err(error) = session.run_batch(&objects.hand_over()).await
    {
        // The process works nevertheless, and `doctor` reports the objects.
        tracing::warn!(error = error_chain(&error), "cannot give all of surehook's tables the same owner");
    }
    if plan.is_empty() {
        return Ok(Migrated::UpToDate);
    }
    drop(session);

    match apply_despite_deadlocks(database, components).await {
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
            Err(explain_refusal(database, OwnedObjects::of(components, &plan.migrations), error).await)
        }
        result => result,
    }
}

/// The components that have pending migrations. Changes nothing, and fails if this version cannot use the database.
pub async fn pending_components<'a>(
    database: &Database,
    components: &[Component<'a>],
) -> Result<BTreeSet<&'a str>, DatabaseError> {
    database.refuse_unknown_pooler().await?;
    let session = database.session().await?;
    refuse_read_only(&session).await?;
    let plan = Plan::read(&session, components).await?;
    Ok(plan.migrations.iter().map(|(component, _)| *component).collect())
}

/// Otherwise a command could report a lagging standby's data as current.
async fn refuse_read_only(sql: &impl Sql) -> Result<(), DatabaseError> {
    statement!(
        REFUSE_READ_ONLY = "
        DO $$ BEGIN
            IF current_setting('transaction_read_only')::boolean THEN
                RAISE read_only_sql_transaction USING MESSAGE = 'the database is read-only';
            END IF;
        END $$"
    );
    sql.run_batch(&REFUSE_READ_ONLY).await
}

/// Adds the repair of stray objects to an error. `doctor` cannot print it, because it needs the migration.
async fn explain_refusal(database: &Database, objects: Option<OwnedObjects>, error: DatabaseError) -> DatabaseError {
    let (Some(objects), Ok(session)) = (objects, database.session().await) else { return error };
    match objects.find_strays(&session).await {
        Ok(Some(strays)) => DatabaseError::Unsuitable(format!("{error}; {}. {}", strays.problem(), strays.remedy())),
        Ok(None) | Err(_) => error,
    }
}

async fn apply_despite_deadlocks(database: &Database, components: &[Component<'_>]) -> Result<Migrated, DatabaseError> {
    for _ in 0..DEADLOCK_RETRIES {
        match apply(database, components).await {
            Err(error) if error.code() == Some(&SqlState::T_R_DEADLOCK_DETECTED) => {}
            result => return result,
        }
    }
    apply(database, components).await
}

/// Whether any migration was ever applied to this database.
pub async fn was_applied(database: &Database) -> Result<bool, DatabaseError> {
    let session = database.session().await?;
    statement!(HAS_HISTORY = "SELECT to_regclass('surehook_migrations') IS NOT NULL");
    Ok(session.fetch_one(&HAS_HISTORY, &[]).await?.get(0))
}

/// The explicitly chosen schemas that hold an installation with this table.
pub async fn named_schemas(database: &Database, table: &str) -> Result<Vec<String>, DatabaseError> {
    statement!(
        LIST_NAMED_SCHEMAS = "
        SELECT n.nspname::text FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = c.relnamespace
         WHERE c.relname = 'surehook_migrations' AND obj_description(c.oid, 'pg_class') = $1
           AND EXISTS (SELECT FROM pg_class WHERE relnamespace = n.oid AND relname = $2::text) ORDER BY 1"
    );
    database.session().await?.fetch_column(&LIST_NAMED_SCHEMAS, &[&statements::IN_NAMED_SCHEMA, &table]).await
}

/// The role that a restore must act as, or `None` if that is the login itself. Creates the schema if it is missing.
#[expect(clippy::disallowed_methods, reason = "it runs migration scripts")]
pub async fn prepare_restore(
    database: &Database,
    components: &[Component<'_>],
) -> Result<Option<String>, DatabaseError> {
    statement!(READ_ASSUMED_ROLE = "SELECT nullif(current_user, session_user)::text");

    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    transaction.batch_execute(&statements::enter(database.settings().schema(), components)).await?;
    let role = transaction.fetch_value(&READ_ASSUMED_ROLE, &[]).await?;
    transaction.commit().await?;
    Ok(role)
}

/// Revokes the producer functions from PUBLIC after a restore without privileges, and the default privileges from all
/// objects of these components. Applies no migration.
#[expect(clippy::disallowed_methods, reason = "it runs migration scripts")]
pub async fn secure_restored(database: &Database, components: &[Component<'_>]) -> Result<(), DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    transaction.batch_execute(&statements::enter(database.settings().schema(), &[])).await?;
    for (_, migrations) in components {
        transaction.batch_execute(&functions::revocations(&transaction, migrations).await?).await?;
    }
    transaction.batch_execute(&privileges::secure_new_objects(components)).await?;
    transaction.commit().await
}

impl Migration {
    fn hash(&self) -> String {
        hex::encode(Sha256::digest(self.sql))
    }
}

#[expect(clippy::disallowed_methods, reason = "it runs migration scripts")]
async fn apply(database: &Database, components: &[Component<'_>]) -> Result<Migrated, DatabaseError> {
    let schema = database.settings().schema();
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    transaction.batch_execute(&statements::enter(schema, components)).await?;
    transaction.batch_execute(&privileges::before_migrations(components)).await?;
    transaction.batch_execute(&statements::create_history(schema)).await?;
    // Another process may have migrated while this one waited for the lock.
    let plan = Plan::read(&transaction, components).await?;
    transaction.batch_execute(&locks::statement(components, &plan.migrations)).await?;
    for (component, migration) in &plan.migrations {
        if functions::is_entry(migration.name) {
            transaction.batch_execute(&functions::install(component, migration)).await?;
            continue;
        }
        statement!(
            RECORD_MIGRATION = "INSERT INTO surehook_migrations (component, name, text_hash) VALUES ($1, $2, $3)"
        );
        transaction.batch_execute(migration.sql).await?;
        transaction.run(&RECORD_MIGRATION, &[component, &migration.name, &migration.hash()]).await?;
    }
    for (component, entry) in &plan.repairs {
        transaction.batch_execute(&functions::install(component, entry)).await?;
    }
    transaction.batch_execute(&statements::finish(components)).await?;
    transaction.commit().await?;
    Ok(if plan.migrations.is_empty() { Migrated::UpToDate } else { Migrated::Applied(plan.migrations.len()) })
}

fn is_built_in(component: &str) -> bool {
    matches!(component, "outbox" | "repositories" | "surehook_server" | "inbox")
}

/// The scripts of the migrator can have no parameters.
fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn dollar_quoted(tag: &str, text: &str) -> String {
    let mut tag = tag.to_owned();
    while text.contains(&format!("${tag}$")) {
        tag.push('_');
    }
    format!("${tag}$\n{}\n${tag}$", text.trim_end())
}
