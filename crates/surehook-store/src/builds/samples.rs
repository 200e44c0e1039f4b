//! Chooses the repositories against which an endpoint's expected status is checked.

use jiff::Timestamp;
use surehook_outbox::internal::endpoints::StoredEndpoint;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::{Database, DatabaseError};
use uuid::Uuid;

use crate::endpoints::scopes::{MATCHES, distinct_scopes};

/// A repository in an endpoint's scopes.
pub struct SampledRepository {
    pub repository_id: Uuid,
    pub name: String,
    pub connection_id: Option<Uuid>,
    pub is_followed: bool,
    pub is_paused: bool,
    /// It is a mirror whose files may lack the latest push.
    pub is_outdated: bool,
    /// The latest time at which any of its refs is known to have changed.
    pub active_at: Option<Timestamp>,
}

/// Up to `limit` repositories, the most recently active first, and the number of all.
pub async fn repositories(
    database: &Database,
    endpoint: &StoredEndpoint,
    limit: i64,
) -> Result<(Vec<SampledRepository>, i64), DatabaseError> {
    // A mirror is current as of its last poll, or as of the last listing if that would have shown a later push.
    let sql = format!(
        "WITH {MATCHES}
         SELECT repository_id, r.name, m.url IS NOT NULL AS is_followed, coalesce(m.paused, false) AS is_paused,
                m.connection_id,
                coalesce(NOT m.is_cloned OR greatest(m.last_success_at, f.last_success_at) < now() - interval '5 minutes',
                         false) AS is_outdated,
                greatest(r.last_pushed_at, h.activity_at) AS active_at, count(*) OVER () AS total
           FROM repositories AS r
           LEFT JOIN remotes AS m USING (repository_id)
           LEFT JOIN remote_hints AS h USING (repository_id)
           LEFT JOIN forges AS f
             ON f.connection_id = m.connection_id AND h.changed_at IS NULL AND h.blind_until < m.last_success_at
          WHERE repository_id IN (SELECT repository_id FROM matches) AND m.stopped IS NULL
          ORDER BY active_at DESC NULLS LAST, r.name LIMIT $2"
    );
    let (_, scopes) = distinct_scopes(&[endpoint]);
    let rows = database.session().await?.query(&sql, &[&scopes, &limit]).await?;
    let mut found = Vec::new();
    let mut total: i64 = 0;
    for row in &rows {
        total = row.try_get("total")?;
        found.push(read_row!(row => SampledRepository {
            repository_id, name, connection_id, is_followed, is_paused, is_outdated, active_at,
        }));
    }
    Ok((found, total))
}
