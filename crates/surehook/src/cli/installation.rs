//! Reports options that point at no installation, or at a data directory and a database that do not belong together.

use surehook_outbox::Database;
use surehook_outbox::store::migrate::named_schemas;

use super::connect::data_dir;
use super::{CliError, Globals};
use crate::postgres::Role;
use crate::repository::backup::coverage::storages_elsewhere;

const STORAGES_NAMED_MAX: usize = 3;

/// What a command does where there is no installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfMissing {
    /// Services create one.
    Create,
    /// Other commands do too, because scripts run them before the first `serve`, but with a warning.
    Warn,
    /// Commands whose success would vouch for it fail.
    Fail,
}

impl IfMissing {
    pub(super) fn report(self, location: &dyn std::fmt::Display) -> Result<(), CliError> {
        match self {
            Self::Create => tracing::info!(%location, "creating a new installation"),
            Self::Warn => eprintln!(
                "warning: there is no surehook installation in {location}; using a new, empty one. If you expected \
                 existing data, check --data, --database-url and --schema."
            ),
            Self::Fail => {
                return Err(CliError::new(
                    format!("There is no surehook installation in {location}."),
                    "Check --data, --database-url and --schema, and their SUREHOOK_* variables. `surehook serve` \
                     creates a new installation.",
                ));
            }
        }
        Ok(())
    }
}

/// Call this before creating an installation: a forgotten `--schema` would put a second one among the application's tables.
pub(super) async fn refuse_forgotten_schema(database: &Database, role: Role) -> Result<(), CliError> {
    if database.settings().schema().is_some() {
        return Ok(());
    }
    let table = match role {
        Role::Surehook => "outbox_lanes",
        Role::Receive => "inbox_builds",
    };
    let schemas = named_schemas(database, table).await?;
    let Some(first) = schemas.first() else { return Ok(()) };
    Err(CliError::new(
        format!(
            "In {}, surehook is installed outside the search path: in {}.",
            database.settings(),
            schemas.join(", ")
        ),
        format!(
            "Pass --schema {first} or set SUREHOOK_SCHEMA. To add an installation, name its schema, such as --schema public."
        ),
    ))
}

/// Fails if the database has data directories and this is none of them. Only `serve` may add another: no server would
/// host a repository that a command created there.
pub(super) async fn require_registered_storage(globals: &Globals, database: &Database) -> Result<(), CliError> {
    let data = data_dir(globals);
    let others = storages_elsewhere(database, &data.join("repositories")).await?;
    if others.is_empty() {
        return Ok(());
    }
    let named = others.iter().take(STORAGES_NAMED_MAX);
    let named: Vec<String> =
        named.map(|other| format!("{} on {}", String::from_utf8_lossy(&other.root), other.node)).collect();
    Err(CliError::new(
        format!("The storage of this database does not lie in {}: it is {}.", data.display(), named.join(", ")),
        "Run this on the server with its --data, and check that the volume is mounted. To add a data directory, start \
         `surehook serve` with it first.",
    ))
}
