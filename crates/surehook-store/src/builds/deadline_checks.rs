//! The `build_checks` table, and the upkeep of expected builds and statuses.

use jiff::Timestamp;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError};
use uuid::Uuid;

use super::expected::{IS_CHECKED_HERE, IS_OPEN};

/// A longer pause between two heartbeats is an interruption.
pub(crate) const GAP_MAX_S: u32 = 15;
/// After this many interruptions a deadline is only extended, so that a server that keeps restarting still alerts.
pub(crate) const RESTARTS_MAX: u32 = 3;
const PRUNED_MAX: u64 = 5_000;

/// The progress of one server's deadline check.
pub struct BuildCheck {
    pub feed_cursor: String,
    pub endpoint_ids: Vec<Uuid>,
    /// The database's current time.
    pub alive_at: Timestamp,
    pub checked_at: Timestamp,
}

/// Records that the server accepts statuses now. If it did not since the last call, the deadlines of its builds start
/// again, because a CI server may need as long to retry. The first call continues from another server's
/// progress, or else from `first_cursor`.
pub async fn beat(
    database: &Database,
    storage_id: Uuid,
    was_interrupted: bool,
    first_cursor: &str,
) -> Result<BuildCheck, DatabaseError> {
    let sql = format!(
        "WITH previous AS (
             SELECT feed_cursor, endpoint_ids, alive_at, checked_at FROM build_checks
              ORDER BY storage_id = $1 DESC, checked_at DESC LIMIT 1
         ), postponed AS (
             UPDATE expected_builds AS b SET interruptions = b.interruptions + 1,
                    counted_from = CASE WHEN b.interruptions < {RESTARTS_MAX} THEN now() ELSE least(now(), b.counted_from + (now() - c.alive_at)) END
               FROM previous AS c, repositories AS r
              WHERE {IS_CHECKED_HERE} AND ($2 OR c.alive_at < now() - interval '{GAP_MAX_S} seconds')
                AND b.repository_id = r.repository_id AND b.state IN ('expected', 'running')
         )
         INSERT INTO build_checks (storage_id, feed_cursor, endpoint_ids, alive_at, checked_at)
         VALUES ($1, coalesce((SELECT feed_cursor FROM previous), $3), coalesce((SELECT endpoint_ids FROM previous), '{{}}'),
                 now(), coalesce((SELECT checked_at FROM previous), now()))
             ON CONFLICT (storage_id) DO UPDATE SET alive_at = now()
         RETURNING feed_cursor, endpoint_ids, alive_at, checked_at"
    );
    let row = database.session().await?.query_one(&sql, &[&storage_id, &was_interrupted, &first_cursor]).await?;
    Ok(read_row!(row => BuildCheck { feed_cursor, endpoint_ids, alive_at, checked_at }))
}

pub async fn save(database: &Database, storage_id: Uuid, check: &BuildCheck) -> Result<(), DatabaseError> {
    let sql = "UPDATE build_checks SET feed_cursor = $2, endpoint_ids = $3, checked_at = $4 WHERE storage_id = $1";
    let params: Params<'_> = &[&storage_id, &check.feed_cursor, &check.endpoint_ids, &check.checked_at];
    database.session().await?.execute(sql, params).await.map(drop)
}

/// The time before which the deliveries of all pushes have been read.
pub async fn checked_at(database: &Database) -> Result<Option<Timestamp>, DatabaseError> {
    let sql = "SELECT max(checked_at) FROM build_checks";
    Ok(database.session().await?.query_one(sql, &[]).await?.try_get(0)?)
}

/// The storages and hosts of running servers that have completed no check for two minutes, although one was due since
/// `enabled_at`.
pub async fn stalled(database: &Database, enabled_at: Timestamp) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    let sql = "SELECT storage_id, s.node FROM storages AS s JOIN storage_leases AS l USING (storage_id) LEFT JOIN build_checks AS c USING (storage_id)
                WHERE l.expires_at > now() AND coalesce(c.checked_at, $1) < now() - interval '2 minutes'";
    let rows = database.session().await?.query(sql, &[&enabled_at]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// Deletes this server's open builds whose repository is gone or whose endpoint is not listed. Without endpoints, it also
/// ends the check.
pub async fn forget_others(database: &Database, storage_id: Uuid, endpoint_ids: &[Uuid]) -> Result<(), DatabaseError> {
    let sql = format!(
        "WITH ended AS (DELETE FROM build_checks WHERE cardinality($2::uuid[]) = 0)
         DELETE FROM expected_builds AS b USING repositories AS r
          WHERE {IS_OPEN} AND r.repository_id = b.repository_id AND {IS_CHECKED_HERE}
            AND (b.endpoint_id <> ALL ($2) OR r.state IN ('deleted', 'detached'))"
    );
    database.session().await?.execute(&sql, &[&storage_id, &endpoint_ids]).await.map(drop)
}

/// Deletes a batch of the statuses, builds and their facts that are older than the retention period, and returns whether more remain.
/// Missing builds stay, and running ones stay until any deadline has passed.
pub async fn prune(database: &Database, retention_days: i32) -> Result<bool, DatabaseError> {
    let expired = "now() - $1::integer * interval '1 day'";
    let statuses = format!(
        "WITH batch AS MATERIALIZED (
             SELECT status_id, repository_id FROM commit_statuses WHERE created_at < {expired} ORDER BY created_at LIMIT {PRUNED_MAX}
         ), noted AS (
             INSERT INTO expired_status_repositories (repository_id) SELECT DISTINCT repository_id FROM batch ORDER BY 1
                 ON CONFLICT DO NOTHING
         )
         DELETE FROM commit_statuses WHERE status_id = ANY (ARRAY(SELECT status_id FROM batch))"
    );
    let builds = format!(
        "DELETE FROM expected_builds WHERE (event_id, endpoint_id) IN (
             SELECT event_id, endpoint_id FROM expected_builds
              WHERE delivered_at < {expired}
                AND (state IN ('finished', 'dismissed') OR state = 'running' AND counted_from < now() - interval '8 days')
              ORDER BY delivered_at LIMIT {PRUNED_MAX})"
    );
    let facts = [("pull_request_changes", "created_at"), ("poll_periods", "polled_at"), ("status_reads", "changed_at")];
    let facts = facts.map(|(table, time)| {
        format!("DELETE FROM {table} WHERE ctid = ANY (ARRAY(SELECT ctid FROM {table} WHERE {time} < {expired} LIMIT {PRUNED_MAX}))")
    });
    let session = database.session().await?;
    let precedents = "DELETE FROM build_precedents
                       WHERE repository_id IN (SELECT repository_id FROM repositories
                                                WHERE state IN ('deleted', 'detached') AND updated_at < now() - $1::integer * interval '1 day')";
    session.execute(precedents, &[&retention_days]).await?;
    let mut has_more = false;
    for sql in [statuses, builds].iter().chain(&facts) {
        has_more |= session.execute(sql, &[&retention_days]).await? == PRUNED_MAX;
    }
    Ok(has_more)
}
