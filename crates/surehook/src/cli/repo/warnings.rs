//! Warns about endpoints and tokens that a repository command leaves behind.

use surehook_outbox::Database;

use crate::cli::CliError;
use crate::store::scopes;

/// Reports endpoints that subscribe to a deleted or detached repository with this name.
pub(in crate::cli) async fn orphaned_endpoints(database: &Database, name: &str) -> Result<(), CliError> {
    for endpoint in scopes::unmatched_endpoints(database).await?.iter().filter(|endpoint| endpoint.scope == name) {
        eprintln!("warning: {endpoint}");
    }
    Ok(())
}

/// Reports endpoints and tokens that cover the old name but not the new one.
pub(in crate::cli) async fn renamed(database: &Database, old: &str, new: &str) -> Result<(), CliError> {
    for subscriber in scopes::lost_by_rename(database, old, new).await? {
        eprintln!("warning: {subscriber} covered {old} but does not cover {new}.");
    }
    Ok(())
}
