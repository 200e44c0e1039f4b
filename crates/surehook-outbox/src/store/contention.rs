//! Finding lanes that other transactions have locked, and waiting for such a lock.

use uuid::Uuid;

use super::{DatabaseError, Session, Transaction, plans};

/// Lanes that have been due for a while and look locked, and lanes that could not be taken from a dead worker. A row version
/// that its own creator had locked has `xmax = xmin`.
const SKIPPED: &str = "
    SELECT l.lane_id FROM unnest($1::uuid[], $2::bigint[]) AS e (endpoint_id, lanes_max)
     CROSS JOIN LATERAL (SELECT x.lane_id, x.xmax <> '0'::xid AND x.xmax <> x.xmin AS is_locked FROM outbox_lanes AS x
                          WHERE x.endpoint_id = e.endpoint_id AND x.ready_at < statement_timestamp() - interval '100 milliseconds'
                            AND (x.crashes + (x.owner IS NOT NULL)::integer >= 2) = $3
                          ORDER BY x.ready_at LIMIT e.lanes_max) AS l
     WHERE l.is_locked
    UNION ALL
    SELECT l.lane_id FROM outbox_lanes AS l
     WHERE NOT $3 AND EXISTS (SELECT FROM outbox_workers WHERE heartbeat = 0)
       AND l.ready_at > statement_timestamp() AND l.owner = ANY (ARRAY(SELECT worker_id FROM outbox_workers WHERE heartbeat = 0))";

/// A query for the lanes that have been locked for 10 s: `ordering_key`, and the holder's `pid` and `application_name`.
/// The start of another role's transaction is not visible, so its locks count at once.
pub const LONG_LOCKED_LANES: &str = "
    WITH holders AS MATERIALIZED (
        SELECT h.pid, h.transactionid, a.application_name
          FROM pg_locks AS t
          JOIN pg_locks AS h ON h.virtualtransaction = t.virtualtransaction AND h.locktype = 'transactionid' AND h.granted
          LEFT JOIN pg_stat_activity AS a ON a.pid = h.pid
         WHERE t.relation = 'outbox_lanes'::regclass AND t.mode <> 'AccessShareLock'
           AND t.database = (SELECT oid FROM pg_database WHERE datname = current_database())
           AND coalesce(a.xact_start < now() - interval '10 seconds', a.application_name IS DISTINCT FROM 'surehook')
    )
    SELECT l.ordering_key, h.pid, h.application_name
      FROM holders AS h JOIN outbox_lanes AS l ON l.xmax = h.transactionid
     WHERE EXISTS (SELECT FROM holders)";

/// A lane that the caller's transaction has locked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LockedLane {
    pub(crate) lane_id: i64,
    pub(crate) endpoint_id: Uuid,
}

/// Lanes that `SKIP LOCKED` has probably skipped: either suspect lanes or all others. Each endpoint comes with the
/// number of its due lanes to examine.
pub(crate) async fn skipped_lanes(
    session: &Session,
    endpoints: &[(Uuid, i64)],
    suspects: bool,
) -> Result<Vec<i64>, DatabaseError> {
    let (ids, limits): (Vec<Uuid>, Vec<i64>) = endpoints.iter().copied().unzip();
    Ok(session.query(SKIPPED, &[&ids, &limits, &suspects]).await?.iter().map(|row| row.get(0)).collect())
}

/// Waits for the lock of one of these lanes. `None` after half a second behind one transaction. Call it first in the
/// transaction, which then plans as a worker's connection does.
pub(crate) async fn wait_for_lane(
    transaction: &Transaction<'_>,
    lanes: &[i64],
) -> Result<Option<LockedLane>, DatabaseError> {
    let settings = plans::SETTINGS.replace("SET ", "SET LOCAL ");
    transaction.batch_execute(&format!("{settings}; SET LOCAL statement_timeout = '10s'")).await?;
    let row = transaction.query_one("SELECT lane_id, endpoint_id FROM outbox_wait_for_lane($1)", &[&lanes]).await?;
    Ok(row.get::<_, Option<i64>>(0).map(|lane_id| LockedLane { lane_id, endpoint_id: row.get(1) }))
}

/// Whether a locked lane still needs a worker. The previous holder of the lock may have been a claim.
pub(crate) async fn is_due(transaction: &Transaction<'_>, lane_id: i64) -> Result<bool, DatabaseError> {
    let sql = "SELECT coalesce(ready_at <= statement_timestamp(), false) FROM outbox_lanes
                WHERE lane_id = $1 ORDER BY turn DESC LIMIT 1";
    Ok(transaction.query_one(sql, &[&lane_id]).await?.try_get(0)?)
}

/// Does for a locked lane what [`declare_dead`](super::workers::declare_dead) had to skip.
pub(crate) async fn expire_if_orphaned(transaction: &Transaction<'_>, lane_id: i64) -> Result<(), DatabaseError> {
    let sql = "UPDATE outbox_lanes SET ready_at = now(), leased_until = now()
                WHERE lane_id = $1 AND leased_until > now() AND owner IN (SELECT worker_id FROM outbox_workers WHERE heartbeat = 0)";
    transaction.execute(sql, &[&lane_id]).await.map(drop)
}
