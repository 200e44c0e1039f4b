//! Counts the changes and the endpoints of an owner whose tokens manage them.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, Transaction, statement};
use uuid::Uuid;

use super::tokens::IS_VALID;

/// Counts a request, and returns the number of the owner's requests in the current period of one minute.
pub async fn count_change(database: &Database, owner: &str) -> Result<i32, DatabaseError> {
    statement!(
        COUNT_OWNER_CHANGE = "
        INSERT INTO owner_changes AS c (owner, changes, period_ends_at) VALUES ($1, 1, now() + interval '1 minute')
        ON CONFLICT (owner) DO UPDATE
           SET changes = CASE WHEN c.period_ends_at > now() THEN c.changes + 1 ELSE 1 END,
               period_ends_at = CASE WHEN c.period_ends_at > now() THEN c.period_ends_at ELSE excluded.period_ends_at END
        RETURNING changes"
    );
    Ok(database.session().await?.fetch_one(&COUNT_OWNER_CHANGE, &[&owner]).await?.try_get(0)?)
}

/// Counts the endpoints of a token's owner, after [`count_change`]. Returns `None` if the token is no longer valid.
///
/// Until the transaction ends, other callers for this owner wait, and so does the token's revocation. An erasure
/// revokes the tokens first, so it finds every endpoint that they have added.
pub async fn lock_and_count_endpoints(
    transaction: &Transaction<'_>,
    token_id: Option<Uuid>,
) -> Result<Option<i64>, DatabaseError> {
    statement!(
        LOCK_OWNER = "
        SELECT owner FROM tokens AS t JOIN owner_changes AS c USING (owner) WHERE t.token_id = $1 AND {IS_VALID}
           FOR SHARE OF t FOR UPDATE OF c",
        IS_VALID
    );
    let Some(row) = transaction.fetch_optional(&LOCK_OWNER, &[&token_id]).await? else { return Ok(None) };
    let owner: &str = row.try_get(0)?;

    // A statement of its own sees the endpoints that were committed during the wait.
    statement!(COUNT_OWNED_ENDPOINTS = "SELECT count(*) FROM endpoints WHERE owner = $1 AND state <> 'removed'");
    Ok(Some(transaction.fetch_one(&COUNT_OWNED_ENDPOINTS, &[&owner]).await?.try_get(0)?))
}
