//! Finds out which workers are running, and deletes the records of lost ones.

use std::time::Duration;

use surehook_runtime::{DatabaseError, RunStatement as _, Session, Sql, statement};
use uuid::Uuid;

/// Whether the table of workers exists. It does not before the outbox is installed.
pub async fn has_worker_records(session: &Session) -> Result<bool, DatabaseError> {
    statement!(HAS_WORKER_TABLE = "SELECT to_regclass('outbox_workers') IS NOT NULL");
    Ok(session.fetch_one(&HAS_WORKER_TABLE, &[]).await?.try_get(0)?)
}

/// The processes with a recent heartbeat that run an earlier release than `release`: the node, and its release if known.
/// `blocked_for` is the time during which a migration may just have kept them from sending one.
///
/// Works on the schema of every release, although the column `version` exists only since 0.3.0.
pub async fn workers_before(
    session: &impl Sql,
    release: &str,
    blocked_for: Duration,
) -> Result<Vec<(String, Option<String>)>, DatabaseError> {
    statement!(
        LIST_OLDER_WORKERS = r"
        SELECT DISTINCT w.node, to_jsonb(w) ->> 'version' FROM outbox_workers AS w
         WHERE w.heartbeat_at > now() - interval '15 s' - make_interval(secs => $2)
           AND coalesce(regexp_match(to_jsonb(w) ->> 'version', '(\d+)\.(\d+)\.(\d+)')::integer[]
                        < regexp_match($1, '(\d+)\.(\d+)\.(\d+)')::integer[], true)
         ORDER BY w.node"
    );
    let rows = session.fetch_all(&LIST_OLDER_WORKERS, &[&release, &blocked_for.as_secs_f64()]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// Whether a worker is running on this very database. A fresh copy has the recent heartbeats of the original, but
/// another identity, which its first worker would have recorded.
pub async fn has_own_workers(session: &Session) -> Result<bool, DatabaseError> {
    statement!(
        HAS_OWN_WORKERS = "
        SELECT EXISTS (SELECT FROM outbox_workers WHERE heartbeat_at > now() - interval '15 s')
           AND EXISTS (SELECT FROM outbox_identity WHERE identity = outbox_database_identity())"
    );
    Ok(session.fetch_one(&HAS_OWN_WORKERS, &[]).await?.try_get(0)?)
}

/// Deletes the records of lost workers with this id, node or host, and returns the id and node of each.
pub async fn forget_lost_workers(session: &Session, key: &str) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    statement!(
        FORGET_LOST_WORKERS = "
        DELETE FROM outbox_workers_lost AS l
         WHERE $1 IN (worker_id::text, node, split_part(node, ' (process ', 1))
           AND NOT EXISTS (SELECT FROM outbox_workers AS w WHERE w.worker_id = l.worker_id AND w.heartbeat > 0)
        RETURNING worker_id, node"
    );
    let rows = session.fetch_all(&FORGET_LOST_WORKERS, &[&key]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
