//! Finds the push tokens that are still in use at the end of their life.

use jiff::Timestamp;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};
use uuid::Uuid;

/// A token that is about to expire or has expired, and that nothing has replaced.
pub struct ExpiringToken {
    pub token_id: Uuid,
    pub note: Option<String>,
    /// The names and patterns of the repositories that it can push to.
    pub push: Vec<String>,
    pub expires_at: Timestamp,
    pub is_expired: bool,
    /// A push has offered it since it expired.
    pub is_refused: bool,
}

/// Lists the expiring tokens in the order of their expiry. The statement has the rules.
pub async fn list(database: &Database) -> Result<Vec<ExpiringToken>, DatabaseError> {
    statement!(LIST_EXPIRING_TOKENS = include_str!("sql/token_expiry.sql"));
    let rows = database.session().await?.fetch_all(&LIST_EXPIRING_TOKENS, &[]).await?;
    rows.iter()
        .map(|row| Ok(read_row!(row => ExpiringToken { token_id, note, push, expires_at, is_expired, is_refused })))
        .collect()
}
