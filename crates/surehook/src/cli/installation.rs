//! Reports options that point at no installation, or at a data directory and a database that do not belong together.

use surehook_outbox::Database;

use super::connect::data_dir;
use super::{CliError, Globals};
use crate::backup::coverage::storages_elsewhere;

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
                 existing data, check --data and --database-url."
            ),
            Self::Fail => {
                return Err(CliError::new(
                    format!("There is no surehook installation in {location}."),
                    "Check --data and --database-url (or SUREHOOK_DATA and SUREHOOK_DATABASE_URL). `surehook serve` \
                     creates a new installation.",
                ));
            }
        }
        Ok(())
    }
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
