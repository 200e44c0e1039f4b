//! Finds the push tokens that are still in use at the end of their life.

use jiff::Timestamp;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::{Database, DatabaseError};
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

/// - A token with a lifetime of a week or less was made to expire.
/// - The end of a token's life is its last week, or its last quarter if that is shorter.
/// - It is in use if it was used within two weeks, or within half of its lifetime if that is shorter. Only pushes count
///   for an administrator's token.
/// - A token replaces it if it lives longer, may push to the same repositories, and was used more recently. It must also
///   have the same note, or have been created after the last use, because another person's token replaces nothing.
pub async fn list(database: &Database) -> Result<Vec<ExpiringToken>, DatabaseError> {
    let sql = "
        WITH candidates AS (
            SELECT token_id, note, is_admin, created_at, expires_at, last_push_at, expires_at - created_at AS lifetime,
                   greatest(last_push_at, CASE WHEN NOT is_admin THEN last_used_at END) AS used_at,
                   ARRAY(SELECT g.repository FROM token_grants AS g
                          WHERE g.token_id = t.token_id AND g.access = 'push' ORDER BY 1) AS push
              FROM tokens AS t
             WHERE revoked_at IS NULL AND expires_at < now() + interval '7 days'
               AND expires_at - created_at > interval '7 days 1 hour'
        )
        SELECT token_id, note, CASE WHEN is_admin THEN ARRAY['*'] ELSE push END AS push, expires_at,
               expires_at <= now() AS is_expired, coalesce(last_push_at >= expires_at, false) AS is_refused
          FROM candidates AS t
         WHERE (is_admin OR push <> '{}') AND expires_at < now() + lifetime / 4
           AND used_at > now() - least(interval '14 days', lifetime / 2)
           AND NOT EXISTS (
               SELECT FROM tokens AS n
                WHERE n.revoked_at IS NULL AND coalesce(n.expires_at, 'infinity') > greatest(t.expires_at, now())
                  AND n.last_used_at > t.used_at AND n.created_at > t.created_at
                  AND (n.note IS NOT DISTINCT FROM t.note OR n.created_at > t.used_at)
                  AND CASE WHEN t.is_admin THEN n.is_admin ELSE t.push <@ ARRAY(
                          SELECT g.repository FROM token_grants AS g WHERE g.token_id = n.token_id AND g.access = 'push') END)
         ORDER BY expires_at LIMIT 1000";
    let rows = database.session().await?.query(sql, &[]).await?;
    rows.iter()
        .map(|row| Ok(read_row!(row => ExpiringToken { token_id, note, push, expires_at, is_expired, is_refused })))
        .collect()
}
