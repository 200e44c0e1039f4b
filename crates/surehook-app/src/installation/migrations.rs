//! Detects, creates and upgrades an installation's tables. These run before an `App` exists, so they take the database.

use std::collections::HashSet;
use std::convert::Infallible;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use surehook_outbox::store::endpoints::owned_scopes;
use surehook_outbox::store::installation::access;
use surehook_receiver::store::INBOX;
use surehook_runtime::migrate::{self, Component, Migrated};
use surehook_runtime::{Database, DatabaseError, Schema};
use surehook_store as store;
use surehook_store::installation::workers::{has_worker_records, workers_before};
use surehook_store::postgres::Role;
use utoipa::ToSchema;

use crate::AppError;

/// The oldest release whose processes keep working on this release's schema.
const PREVIOUS_RELEASE: &str = "0.12.0";
/// Most migrations end sooner, and never need a second connection.
const BLOCKER_CHECK_DELAY: Duration = Duration::from_secs(3);
/// Shorter than one attempt of a migration to get its locks. Between attempts, nothing blocks it.
const BLOCKER_CHECK_INTERVAL: Duration = Duration::from_millis(400);

/// The result of migrating.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct AppliedMigrations {
    /// The number of migrations applied.
    pub applied: usize,
}

/// Migrations for an administrator to apply.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct MigrationScript {
    /// A script for psql.
    pub sql: String,
}

/// What a database holds, compared with this release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Installed {
    /// None of the role's tables.
    Nothing,
    /// Only the tables of a program that embeds the outbox.
    OnlyOutbox,
    /// The tables of an earlier release, so that migrating would upgrade them.
    EarlierRelease,
    /// All tables of this release.
    Current,
}

/// Applies the pending migrations. Idempotent.
pub async fn apply(database: &Database, role: Role) -> Result<AppliedMigrations, AppError> {
    match migrate::migrate_all(database, components(role)).await {
        Ok(Migrated::Applied(applied)) => Ok(AppliedMigrations { applied }),
        Ok(Migrated::UpToDate) => Ok(AppliedMigrations::default()),
        Err(error) => Err(AppError::of_database(error, database.settings())),
    }
}

/// Like [`apply`], and warns once about each database process that keeps it waiting.
pub async fn apply_and_report_waits(
    database: &Database,
    role: Role,
    warn: impl FnMut(&str),
) -> Result<AppliedMigrations, AppError> {
    tokio::select! {
        result = apply(database, role) => result,
        never = report_waits(database, warn) => match never {},
    }
}

async fn report_waits(database: &Database, mut warn: impl FnMut(&str)) -> Infallible {
    tokio::time::sleep(BLOCKER_CHECK_DELAY).await;
    let mut reported = HashSet::new();
    // The migration itself reports a database that fails.
    while let Ok(blockers) = store::alerts::blockers::of_migration(database).await {
        for blocker in blockers {
            if reported.insert(blocker.clone()) {
                warn(&format!(
                    "The migration is waiting for {blocker}, which is using surehook's tables. It continues when that \
                     transaction ends, or gives up after 15 minutes."
                ));
            }
        }
        tokio::time::sleep(BLOCKER_CHECK_INTERVAL).await;
    }
    std::future::pending().await
}

/// The script that creates a new installation.
pub fn full_script(schema: Option<&Schema>, role: Role) -> MigrationScript {
    MigrationScript { sql: migrate::script(schema, components(role)) }
}

/// The script that does the same as [`apply`]. Changes nothing.
pub async fn pending_script(database: &Database, role: Role) -> Result<MigrationScript, AppError> {
    is_uninstalled(database, role).await?;
    let sql = migrate::pending_script(database, components(role)).await;
    Ok(MigrationScript { sql: sql.map_err(|error| AppError::of_database(error, database.settings()))? })
}

/// Warns about each running process that is too old for a rolling upgrade. Works before and after the migration.
///
/// `migration_time` is the duration of a migration that has just ended, whose locks may have delayed their heartbeats.
pub async fn rolling_upgrade_warnings(database: &Database, role: Role, migration_time: Duration) -> Vec<String> {
    let find = async {
        let session = database.session().await?;
        if role == Role::Receive || !has_worker_records(&session).await? {
            return Ok::<_, DatabaseError>(Vec::new());
        }
        workers_before(&session, PREVIOUS_RELEASE, migration_time).await
    };
    let describe = |(node, version): (String, Option<String>)| {
        let version = version.as_deref().unwrap_or("0.2.0 or earlier");
        format!(
            "{node} runs surehook {version}, which can fail on the new schema: a rolling upgrade is supported only from \
             {PREVIOUS_RELEASE}. Stop that process, and start it with this release."
        )
    };
    match find.await {
        Ok(workers) => workers.into_iter().map(describe).collect(),
        // A role that only prints the script may lack the privilege.
        Err(error) => vec![format!("cannot look for processes of releases before {PREVIOUS_RELEASE}: {error}")],
    }
}

/// Names the roles and alert endpoints that lack access after a migration, and what they need.
pub async fn access_warnings(database: &Database, role: Role) -> Vec<String> {
    if role == Role::Receive {
        return Vec::new();
    }
    match access::access_notices(database).await {
        Ok(notices) => notices.iter().map(ToString::to_string).collect(),
        Err(error) => vec![format!("cannot check the privileges of other roles: {error}")],
    }
}

/// Names the owned endpoints that a migration has disabled because of their scopes.
pub async fn scope_warnings(database: &Database, role: Role) -> Vec<String> {
    if role == Role::Receive {
        return Vec::new();
    }
    let find = async { owned_scopes::upgrade_warnings(&database.session().await?).await };
    find.await.unwrap_or_else(|error| vec![format!("cannot check the scopes of owned endpoints: {error}")])
}

/// Whether migrating would create an installation. Fails where that looks like a mistake.
pub async fn is_uninstalled(database: &Database, role: Role) -> Result<bool, AppError> {
    let failed = |error| AppError::of_database(error, database.settings());
    database.refuse_unknown_pooler().await.map_err(failed)?;
    if migrate::was_applied(database).await.map_err(failed)? {
        return Ok(false);
    }
    refuse_forgotten_schema(database, role).await?;
    Ok(true)
}

/// Finds out what is installed. Changes nothing, and fails if this release cannot use the database.
pub async fn inspect(database: &Database, role: Role) -> Result<Installed, AppError> {
    if is_uninstalled(database, role).await? {
        return Ok(Installed::Nothing);
    }
    let failed = |error| AppError::of_database(error, database.settings());
    // In this order, a migration that commits in between does not make a new installation look older.
    let applied = store::installation::applied_migrations(database).await.map_err(failed)?;
    let pending = migrate::pending_components(database, components(role)).await.map_err(failed)?;

    Ok(if pending.is_empty() {
        Installed::Current
    } else if pending.iter().any(|component| applied.contains_key(*component)) {
        Installed::EarlierRelease
    } else if pending.len() == components(role).len() {
        Installed::Nothing
    } else {
        Installed::OnlyOutbox
    })
}

/// The error of a command that finds [`Installed::OnlyOutbox`].
pub fn server_tables_required(database: &Database) -> AppError {
    let message = format!("There are only the tables of the outbox library in {}.", database.settings());
    AppError::conflict(message).hint("Commands need further tables. Add them with: surehook migrate")
}

/// The error of a command that finds [`Installed::EarlierRelease`]. An upgrade locks its release out, so it is never a
/// side effect.
pub fn upgrade_required(database: &Database, role: Role) -> AppError {
    let command = match role {
        Role::Surehook => "surehook migrate",
        Role::Receive => "surehook migrate --receiver",
    };
    let message = format!("The tables in {} are those of an earlier release.", database.settings());
    AppError::conflict(message).hint(format!(
        "Use that release's binary, or upgrade them with: {command}. The earlier release cannot start after that. See {}.",
        surehook_core::manual::page("docs/guides/upgrading.md")
    ))
}

/// A forgotten `--schema` would create a second installation among the application's tables.
async fn refuse_forgotten_schema(database: &Database, role: Role) -> Result<(), AppError> {
    if database.settings().schema().is_some() {
        return Ok(());
    }
    let table = match role {
        Role::Surehook => "outbox_lanes",
        Role::Receive => "inbox_builds",
    };
    let schemas = migrate::named_schemas(database, table).await?;
    let Some(first) = schemas.first() else { return Ok(()) };
    let settings = database.settings();
    let all = schemas.join(", ");
    let message = format!("In {settings}, surehook is installed outside the search path: in {all}.");
    Err(AppError::conflict(message).hint(format!(
        "Pass --schema {first} or set SUREHOOK_SCHEMA. To add an installation, name its schema, such as --schema public."
    )))
}

fn components(role: Role) -> &'static [Component<'static>] {
    match role {
        Role::Surehook => store::COMPONENTS,
        Role::Receive => &[("inbox", INBOX)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_release_is_raised_with_the_version() {
        let minor = |version: &str| version.split('.').nth(1).unwrap().parse::<u32>().unwrap();
        assert!(minor(env!("CARGO_PKG_VERSION")) <= minor(PREVIOUS_RELEASE) + 1);
    }
}
