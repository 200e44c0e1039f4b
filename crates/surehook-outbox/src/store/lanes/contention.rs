//! Finding lanes that other transactions have locked, and waiting for such a lock.

use surehook_runtime::postgres::worker_plans;
use surehook_runtime::{DatabaseError, RunStatement as _, Session, Transaction, statement};
use uuid::Uuid;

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
    statement!(FIND_SKIPPED_LANES = include_str!("sql/contention_skipped_lanes.sql"));
    let rows = session.fetch_all(&FIND_SKIPPED_LANES, &[&ids, &limits, &suspects]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// Waits for the lock of one of these lanes. `None` after half a second behind one transaction. Call it first in the
/// transaction, which then plans as a worker's connection does.
pub(crate) async fn wait_for_lane(
    transaction: &Transaction<'_>,
    lanes: &[i64],
) -> Result<Option<LockedLane>, DatabaseError> {
    statement! {
        fn plan_as_worker() = "{settings}; SET LOCAL statement_timeout = '10s'",
            settings = worker_plans::SETTINGS.replace("SET ", "SET LOCAL ");
        shapes = [plan_as_worker()];
    }
    transaction.run_batch(&plan_as_worker()).await?;
    statement!(WAIT_FOR_LANE = "SELECT lane_id, endpoint_id FROM outbox_wait_for_lane($1)");
    let row = transaction.fetch_one(&WAIT_FOR_LANE, &[&lanes]).await?;
    Ok(row.get::<_, Option<i64>>(0).map(|lane_id| LockedLane { lane_id, endpoint_id: row.get(1) }))
}

/// Whether a locked lane still needs a worker. The previous holder of the lock may have been a claim.
pub(crate) async fn is_due(transaction: &Transaction<'_>, lane_id: i64) -> Result<bool, DatabaseError> {
    statement!(
        IS_DUE = "
        SELECT coalesce(ready_at <= statement_timestamp(), false) FROM outbox_lanes
         -- The order by `turn` finds the live version of the row first.
         WHERE lane_id = $1 ORDER BY turn DESC LIMIT 1"
    );
    transaction.fetch_value(&IS_DUE, &[&lane_id]).await
}

/// Does for a locked lane what [`declare_dead`](super::workers::declare_dead) had to skip.
pub(crate) async fn expire_if_orphaned(transaction: &Transaction<'_>, lane_id: i64) -> Result<(), DatabaseError> {
    statement!(
        EXPIRE_ORPHANED_LEASE = "
        UPDATE outbox_lanes SET ready_at = now(), leased_until = now()
         WHERE lane_id = $1 AND leased_until > now()
           AND owner IN (SELECT worker_id FROM outbox_workers WHERE heartbeat = 0)"
    );
    transaction.run(&EXPIRE_ORPHANED_LEASE, &[&lane_id]).await.map(drop)
}
