//! The `build_checks` table, and the upkeep of expected builds and statuses.

use jiff::Timestamp;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};
use uuid::Uuid;

use super::expected::{IS_CHECKED_HERE, IS_OPEN};

/// The start of a retention period of `$1` days.
const RETENTION_START: &str = "now() - $1::integer * interval '1 day'";

/// A longer pause between two heartbeats is an interruption.
pub(crate) const GAP_MAX_S: u32 = 15;
/// After this many interruptions a deadline is only extended, so that a server that keeps restarting still alerts.
pub(crate) const RESTARTS_MAX: u32 = 3;
const PRUNED_MAX: u64 = 5_000;

/// The progress of one server's deadline check.
pub(crate) struct BuildCheck {
    pub(crate) feed_cursor: String,
    pub(crate) endpoint_ids: Vec<Uuid>,
    /// The database's current time.
    pub(crate) alive_at: Timestamp,
    pub(crate) checked_at: Timestamp,
}

/// Records that the server accepts statuses now. If it did not since the last call, the deadlines of its builds start
/// again, because a CI server may need as long to retry. The first call continues from another server's
/// progress, or else from `first_cursor`.
pub(crate) async fn beat(
    database: &Database,
    storage_id: Uuid,
    was_interrupted: bool,
    first_cursor: &str,
) -> Result<BuildCheck, DatabaseError> {
    statement!(
        RECORD_HEARTBEAT = include_str!("deadline_checks_heartbeat.sql"),
        RESTARTS_MAX,
        IS_CHECKED_HERE,
        GAP_MAX_S
    );
    let row =
        database.session().await?.fetch_one(&RECORD_HEARTBEAT, &[&storage_id, &was_interrupted, &first_cursor]).await?;
    Ok(read_row!(row => BuildCheck { feed_cursor, endpoint_ids, alive_at, checked_at }))
}

pub(crate) async fn save(database: &Database, storage_id: Uuid, check: &BuildCheck) -> Result<(), DatabaseError> {
    statement!(
        SAVE_PROGRESS = "
        UPDATE build_checks SET feed_cursor = $2, endpoint_ids = $3, checked_at = $4 WHERE storage_id = $1"
    );
    let params: Params<'_> = &[&storage_id, &check.feed_cursor, &check.endpoint_ids, &check.checked_at];
    database.session().await?.run(&SAVE_PROGRESS, params).await.map(drop)
}

/// The time before which the deliveries of all pushes have been read.
pub(crate) async fn checked_at(database: &Database) -> Result<Option<Timestamp>, DatabaseError> {
    statement!(READ_CHECKED_AT = "SELECT max(checked_at) FROM build_checks");
    database.session().await?.fetch_value(&READ_CHECKED_AT, &[]).await
}

/// The storages and hosts of running servers that have completed no check for two minutes, although one was due since
/// `enabled_at`.
pub(crate) async fn stalled(database: &Database, enabled_at: Timestamp) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    statement!(
        LIST_STALLED_CHECKS = "
        SELECT storage_id, s.node
          FROM storages AS s JOIN storage_leases AS l USING (storage_id) LEFT JOIN build_checks AS c USING (storage_id)
         WHERE l.expires_at > now() AND coalesce(c.checked_at, $1) < now() - interval '2 minutes'"
    );
    database.session().await?.fetch_pairs(&LIST_STALLED_CHECKS, &[&enabled_at]).await
}

/// Deletes this server's open builds whose repository is gone or whose endpoint is not listed, and likewise any unbuilt
/// heads. Without endpoints, it also ends the check.
pub(crate) async fn forget_others(
    database: &Database,
    storage_id: Uuid,
    endpoint_ids: &[Uuid],
) -> Result<(), DatabaseError> {
    statement!(
        FORGET_OTHER_BUILDS = "
        WITH ended AS (DELETE FROM build_checks WHERE cardinality($2::uuid[]) = 0),
        heads AS (
            DELETE FROM unbuilt_heads AS h
             WHERE h.endpoint_id <> ALL ($2)
                OR (SELECT state IN ('deleted', 'detached') FROM repositories WHERE repository_id = h.repository_id))
        DELETE FROM expected_builds AS b USING repositories AS r
         WHERE {IS_OPEN} AND r.repository_id = b.repository_id AND {IS_CHECKED_HERE}
           AND (b.endpoint_id <> ALL ($2) OR r.state IN ('deleted', 'detached'))",
        IS_OPEN,
        IS_CHECKED_HERE
    );
    database.session().await?.run(&FORGET_OTHER_BUILDS, &[&storage_id, &endpoint_ids]).await.map(drop)
}

/// Deletes a batch of the statuses, builds and their facts that are older than the retention period, and returns whether more remain.
/// Missing builds stay, and so do the facts that a later decision needs.
pub async fn prune(database: &Database, retention_days: i32) -> Result<bool, DatabaseError> {
    statement!(PRUNE_STATUSES = include_str!("prune_statuses.sql"), RETENTION_START, PRUNED_MAX);
    statement!(PRUNE_BUILDS = include_str!("prune_builds.sql"), RETENTION_START, PRUNED_MAX);
    statement!(
        PRUNE_PULL_REQUEST_CHANGES = include_str!("prune_pull_request_changes.sql"),
        RETENTION_START,
        PRUNED_MAX,
        IS_OPEN
    );
    statement!(
        PRUNE_POLL_PERIODS = "
        DELETE FROM poll_periods WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM poll_periods WHERE polled_at < {RETENTION_START} LIMIT {PRUNED_MAX}))",
        RETENTION_START,
        PRUNED_MAX
    );
    statement!(
        PRUNE_READS = "
        DELETE FROM status_reads WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM status_reads WHERE changed_at < {RETENTION_START} LIMIT {PRUNED_MAX}))",
        RETENTION_START,
        PRUNED_MAX
    );
    statement!(
        PRUNE_PRECEDENTS = "
        DELETE FROM build_precedents
         WHERE repository_id IN (SELECT repository_id FROM repositories
                                  WHERE state IN ('deleted', 'detached') AND updated_at < {RETENTION_START})",
        RETENTION_START
    );
    // A head that an operator has dismissed stays, so that no later check lists it again.
    statement!(
        PRUNE_HEADS = "
        DELETE FROM unbuilt_heads
         WHERE (state = 'finished' OR ending IS NOT NULL) AND checked_at < {RETENTION_START}
            OR state = 'running' AND started_at < now() - interval '8 days'",
        RETENTION_START
    );
    statement!(
        PRUNE_DEPLOYED_COMMITS = "
        DELETE FROM deployed_commits AS d WHERE requested_at < {RETENTION_START}
           AND NOT EXISTS (SELECT FROM commit_statuses WHERE repository_id = d.repository_id AND sha = d.sha)",
        RETENTION_START
    );
    let session = database.session().await?;
    session.run(&PRUNE_DEPLOYED_COMMITS, &[&retention_days]).await?;
    session.run(&PRUNE_PRECEDENTS, &[&retention_days]).await?;
    session.run(&PRUNE_HEADS, &[&retention_days]).await?;
    let mut has_more = false;
    for statement in [&PRUNE_STATUSES, &PRUNE_BUILDS, &PRUNE_PULL_REQUEST_CHANGES, &PRUNE_POLL_PERIODS, &PRUNE_READS] {
        has_more |= session.run(statement, &[&retention_days]).await? == PRUNED_MAX;
    }
    Ok(has_more)
}
