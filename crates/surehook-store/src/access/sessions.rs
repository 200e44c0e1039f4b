//! The `dashboard_sessions` and `dashboard_links` tables. Only hashes of their secrets are stored.

use jiff::Timestamp;
use surehook_outbox::store::{Database, DatabaseError};
use uuid::Uuid;

use super::tokens::hash;

/// A further sign-in with the same token ends its oldest session.
const SESSIONS_PER_TOKEN_MAX: i64 = 100;

/// A session that has not expired. Its token may have been revoked.
pub struct StoredSession {
    pub token_id: Option<Uuid>,
    pub notices: Vec<String>,
    pub now: Timestamp,
}

/// Stores a session, and deletes expired and surplus ones.
pub async fn create(
    database: &Database,
    secret: &str,
    token_id: Option<Uuid>,
    lifetime_h: i32,
) -> Result<(), DatabaseError> {
    let sql = "WITH pruned AS (
                   DELETE FROM dashboard_sessions
                    WHERE expires_at <= now() OR secret_hash = ANY (ARRAY(
                          SELECT secret_hash FROM dashboard_sessions WHERE token_id = $2 ORDER BY expires_at DESC OFFSET $4))
               )
               INSERT INTO dashboard_sessions (secret_hash, token_id, expires_at)
               VALUES ($1, $2, now() + make_interval(hours => $3))";
    let others_kept = SESSIONS_PER_TOKEN_MAX - 1;
    database.session().await?.execute(sql, &[&hash(secret), &token_id, &lifetime_h, &others_kept]).await?;
    Ok(())
}

pub async fn find(database: &Database, secret: &str) -> Result<Option<StoredSession>, DatabaseError> {
    let sql = "SELECT token_id, notices, now() FROM dashboard_sessions WHERE secret_hash = $1 AND expires_at > now()";
    let Some(row) = database.session().await?.query_opt(sql, &[&hash(secret)]).await? else { return Ok(None) };
    Ok(Some(StoredSession { token_id: row.try_get(0)?, notices: row.try_get(1)?, now: row.try_get(2)? }))
}

pub async fn set_notices(database: &Database, secret: &str, notices: &[String]) -> Result<(), DatabaseError> {
    let sql = "UPDATE dashboard_sessions SET notices = $2 WHERE secret_hash = $1";
    database.session().await?.execute(sql, &[&hash(secret), &notices]).await?;
    Ok(())
}

pub async fn delete(database: &Database, secret: &str) -> Result<(), DatabaseError> {
    let sql = "DELETE FROM dashboard_sessions WHERE secret_hash = $1";
    database.session().await?.execute(sql, &[&hash(secret)]).await?;
    Ok(())
}

/// Deletes all links and unexpired sessions, and returns the number of sessions.
pub async fn delete_all(database: &Database) -> Result<u64, DatabaseError> {
    let sql = "WITH links AS (DELETE FROM dashboard_links) DELETE FROM dashboard_sessions WHERE expires_at > now()";
    database.session().await?.execute(sql, &[]).await
}

/// Stores a link, deletes expired ones, and returns the time at which it expires.
pub async fn create_link(database: &Database, code: &str, lifetime_min: i32) -> Result<Timestamp, DatabaseError> {
    let sql = "WITH pruned AS (DELETE FROM dashboard_links WHERE expires_at <= now())
               INSERT INTO dashboard_links (code_hash, expires_at) VALUES ($1, now() + make_interval(mins => $2))
               RETURNING expires_at";
    Ok(database.session().await?.query_one(sql, &[&hash(code), &lifetime_min]).await?.try_get(0)?)
}

/// Returns whether the link was valid. Of several concurrent calls, at most one returns true.
pub async fn consume_link(database: &Database, code: &str) -> Result<bool, DatabaseError> {
    let sql = "DELETE FROM dashboard_links WHERE code_hash = $1 AND expires_at > now()";
    Ok(database.session().await?.execute(sql, &[&hash(code)]).await? == 1)
}

/// The base URL of the server that was started last.
pub async fn server_url(database: &Database) -> Result<Option<String>, DatabaseError> {
    let sql = "SELECT (SELECT public_url FROM storages WHERE public_url IS NOT NULL ORDER BY updated_at DESC LIMIT 1)";
    Ok(database.session().await?.query_one(sql, &[]).await?.try_get(0)?)
}

/// A short digest that differs between installations and is the same on all nodes of one.
pub async fn installation_tag(database: &Database) -> Result<String, DatabaseError> {
    let sql = "SELECT left(encode(sha256(textsend(outbox_database_identity() || current_database())), 'hex'), 12)";
    Ok(database.session().await?.query_one(sql, &[]).await?.try_get(0)?)
}
