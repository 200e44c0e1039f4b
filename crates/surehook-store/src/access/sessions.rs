//! The `dashboard_sessions` and `dashboard_links` tables. Only hashes of their secrets are stored.

use jiff::Timestamp;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};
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
    statement!(
        CREATE_SESSION = "
        WITH pruned AS (
            DELETE FROM dashboard_sessions
             WHERE expires_at <= now() OR secret_hash = ANY (ARRAY(
                   SELECT secret_hash FROM dashboard_sessions WHERE token_id = $2 ORDER BY expires_at DESC OFFSET $4))
        )
        INSERT INTO dashboard_sessions (secret_hash, token_id, expires_at)
        VALUES ($1, $2, now() + make_interval(hours => $3))"
    );
    let others_kept = SESSIONS_PER_TOKEN_MAX - 1;
    database.session().await?.run(&CREATE_SESSION, &[&hash(secret), &token_id, &lifetime_h, &others_kept]).await?;
    Ok(())
}

pub async fn find(database: &Database, secret: &str) -> Result<Option<StoredSession>, DatabaseError> {
    statement!(
        FIND_SESSION = "
        SELECT token_id, notices, now() AS now FROM dashboard_sessions WHERE secret_hash = $1 AND expires_at > now()"
    );
    let Some(row) = database.session().await?.fetch_optional(&FIND_SESSION, &[&hash(secret)]).await? else {
        return Ok(None);
    };
    Ok(Some(read_row!(row => StoredSession { token_id, notices, now })))
}

pub async fn set_notices(database: &Database, secret: &str, notices: &[String]) -> Result<(), DatabaseError> {
    statement!(SET_NOTICES = "UPDATE dashboard_sessions SET notices = $2 WHERE secret_hash = $1");
    database.session().await?.run(&SET_NOTICES, &[&hash(secret), &notices]).await?;
    Ok(())
}

pub async fn delete(database: &Database, secret: &str) -> Result<(), DatabaseError> {
    statement!(DELETE_SESSION = "DELETE FROM dashboard_sessions WHERE secret_hash = $1");
    database.session().await?.run(&DELETE_SESSION, &[&hash(secret)]).await?;
    Ok(())
}

/// Deletes all links and unexpired sessions, and returns the number of sessions.
pub async fn delete_all(database: &Database) -> Result<u64, DatabaseError> {
    statement!(
        DELETE_ALL_SESSIONS = "
        WITH links AS (DELETE FROM dashboard_links) DELETE FROM dashboard_sessions WHERE expires_at > now()"
    );
    database.session().await?.run(&DELETE_ALL_SESSIONS, &[]).await
}

/// Stores a link, deletes expired ones, and returns the time at which it expires.
pub async fn create_link(database: &Database, code: &str, lifetime_min: i32) -> Result<Timestamp, DatabaseError> {
    statement!(
        CREATE_LINK = "
        WITH pruned AS (DELETE FROM dashboard_links WHERE expires_at <= now())
        INSERT INTO dashboard_links (code_hash, expires_at) VALUES ($1, now() + make_interval(mins => $2))
        RETURNING expires_at"
    );
    Ok(database.session().await?.fetch_one(&CREATE_LINK, &[&hash(code), &lifetime_min]).await?.try_get(0)?)
}

/// Returns whether the link was valid. Of several concurrent calls, at most one returns true.
pub async fn consume_link(database: &Database, code: &str) -> Result<bool, DatabaseError> {
    statement!(CONSUME_LINK = "DELETE FROM dashboard_links WHERE code_hash = $1 AND expires_at > now()");
    Ok(database.session().await?.run(&CONSUME_LINK, &[&hash(code)]).await? == 1)
}

/// The base URL of the server that was started last.
pub async fn server_url(database: &Database) -> Result<Option<String>, DatabaseError> {
    statement!(
        READ_SERVER_URL = "
        SELECT (SELECT public_url FROM storages WHERE public_url IS NOT NULL ORDER BY updated_at DESC LIMIT 1)"
    );
    Ok(database.session().await?.fetch_one(&READ_SERVER_URL, &[]).await?.try_get(0)?)
}

/// A short digest that differs between installations and is the same on all nodes of one.
pub async fn installation_tag(database: &Database) -> Result<String, DatabaseError> {
    statement!(
        READ_INSTALLATION_TAG = "
        SELECT left(encode(sha256(textsend(outbox_database_identity() || current_database())), 'hex'), 12)"
    );
    Ok(database.session().await?.fetch_one(&READ_INSTALLATION_TAG, &[]).await?.try_get(0)?)
}
