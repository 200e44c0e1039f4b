//! Finds the database roles that have privileges on surehook's tables without needing them.

use surehook_outbox::internal::sql::{RunStatement as _, statement};
use surehook_outbox::store::{Database, DatabaseError};

/// Each such role, with the statements that revoke its privileges.
pub async fn exposed_roles(database: &Database) -> Result<Vec<(String, String)>, DatabaseError> {
    statement!(LIST_EXPOSED_ROLES = include_str!("sql/database_roles_exposed.sql"));
    let rows = database.session().await?.fetch_all(&LIST_EXPOSED_ROLES, &[&crate::table_names()]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
