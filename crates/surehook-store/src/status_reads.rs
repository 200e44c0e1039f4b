//! Reads of a commit's statuses outside the schedule of `forge_statuses`, and the budget that limits them.

use std::time::Duration;

use jiff::Timestamp;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError, Sql};
use tokio_postgres::Row;
use uuid::Uuid;

use super::expected_builds::{IS_CHECKED_HERE, IS_OPEN};

/// A connection earns one read in this time, which is 600 an hour.
const READ_COST_S: u32 = 6;
/// The unused reads that a connection can save up.
const SAVED_READS_MAX: u32 = 300;
const REQUESTED_MAX: u32 = 100;

/// A repository of a forge connection.
#[derive(Clone, Debug)]
pub struct ForgeSource {
    pub repository_id: Uuid,
    /// Its current name.
    pub name: String,
    pub connection_id: Uuid,
    pub upstream_id: i64,
}

/// Asks for a read. It is made once a build of the commit is expected, which may be after this call.
pub async fn request(client: &impl Sql, repository_id: Uuid, sha: &str) -> Result<(), DatabaseError> {
    let sql = "
        INSERT INTO status_reads AS q (repository_id, sha, requested_at) VALUES ($1, $2, clock_timestamp())
            ON CONFLICT (repository_id, sha) DO UPDATE
           SET requested_at = coalesce(q.requested_at, excluded.requested_at), changed_at = excluded.changed_at";
    client.execute(sql, &[&repository_id, &sha]).await.map(drop)
}

/// The repositories and commits with a recent request and a build, on this storage's server. Oldest first.
pub async fn requested(database: &Database, storage_id: Uuid) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    let sql = format!(
        "SELECT q.repository_id, q.sha FROM status_reads AS q JOIN repositories AS r USING (repository_id)
          WHERE q.changed_at > now() - interval '10 minutes' AND q.requested_at IS NOT NULL AND {IS_CHECKED_HERE}
            AND (EXISTS (SELECT FROM expected_builds AS b
                          WHERE {IS_OPEN} AND b.repository_id = q.repository_id AND b.commit_sha = q.sha)
                 OR EXISTS (SELECT FROM expected_builds AS b WHERE b.state = 'finished' AND b.commit_sha = q.sha))
          ORDER BY q.requested_at LIMIT {REQUESTED_MAX}"
    );
    let rows = database.session().await?.query(&sql, &[&storage_id]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// `None` unless a connection follows the repository.
pub async fn source(database: &Database, repository_id: Uuid) -> Result<Option<ForgeSource>, DatabaseError> {
    let sql = "SELECT repository_id, r.name, m.connection_id, m.upstream_id FROM remotes AS m JOIN repositories AS r USING (repository_id)
                WHERE repository_id = $1 AND m.connection_id IS NOT NULL AND m.stopped IS NULL";
    let read = |row: &Row| -> Result<ForgeSource, DatabaseError> {
        Ok(read_row!(row => ForgeSource { repository_id, name, connection_id, upstream_id }))
    };
    database.session().await?.query_opt(sql, &[&repository_id]).await?.as_ref().map(read).transpose()
}

/// Takes one read from the connection's budget, and returns the database's time. `None` if the budget is spent, or if a
/// read of the commit started within `interval`.
pub async fn start(
    database: &Database,
    source: &ForgeSource,
    sha: &str,
    interval: Duration,
) -> Result<Option<Timestamp>, DatabaseError> {
    let sql = format!(
        "WITH paid AS (
             INSERT INTO status_read_budgets AS f (connection_id, spent_until)
             SELECT connection_id, now() + interval '{READ_COST_S} seconds' FROM forges
              WHERE connection_id = $3 AND NOT EXISTS (
                    SELECT FROM status_reads
                     WHERE repository_id = $1 AND sha = $2 AND started_at > now() - make_interval(secs => $4))
                 ON CONFLICT (connection_id) DO UPDATE
                SET spent_until = greatest(f.spent_until, now()) + interval '{READ_COST_S} seconds'
              WHERE f.spent_until < now() + {SAVED_READS_MAX} * interval '{READ_COST_S} seconds'
             RETURNING connection_id
         )
         INSERT INTO status_reads (repository_id, sha, started_at) SELECT $1, $2, now() FROM paid
             ON CONFLICT (repository_id, sha) DO UPDATE SET requested_at = NULL, started_at = now(), changed_at = now()
         RETURNING started_at"
    );
    let params: Params<'_> = &[&source.repository_id, &sha, &source.connection_id, &interval.as_secs_f64()];
    Ok(database.session().await?.query_opt(&sql, params).await?.map(|row| row.try_get(0)).transpose()?)
}

/// Makes the deadline check examine the commit's builds. The stored statuses do not, because they have the forge's times.
pub async fn finish(database: &Database, repository_id: Uuid, sha: &str) -> Result<(), DatabaseError> {
    let sql = "UPDATE status_reads SET changed_at = clock_timestamp() WHERE repository_id = $1 AND sha = $2";
    database.session().await?.execute(sql, &[&repository_id, &sha]).await.map(drop)
}
