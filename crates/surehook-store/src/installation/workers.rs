//! Finds out which workers are running on a database.

use std::time::Duration;

use surehook_runtime::{DatabaseError, RunStatement as _, Session, Sql, statement};

/// Whether the table of workers exists. It does not before the outbox is installed.
pub async fn has_worker_records(session: &Session) -> Result<bool, DatabaseError> {
    statement!(HAS_WORKER_TABLE = "SELECT to_regclass('outbox_workers') IS NOT NULL");
    session.fetch_value(&HAS_WORKER_TABLE, &[]).await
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
    session.fetch_pairs(&LIST_OLDER_WORKERS, &[&release, &blocked_for.as_secs_f64()]).await
}

/// Whether a worker is running on this very database. A fresh copy has the recent heartbeats of the original, but
/// another identity, which its first worker would have recorded.
pub async fn has_own_workers(session: &Session) -> Result<bool, DatabaseError> {
    statement!(
        HAS_OWN_WORKERS = "
        SELECT EXISTS (SELECT FROM outbox_workers WHERE heartbeat_at > now() - interval '15 s')
           AND EXISTS (SELECT FROM outbox_identity WHERE identity = outbox_database_identity())"
    );
    session.fetch_value(&HAS_OWN_WORKERS, &[]).await
}
