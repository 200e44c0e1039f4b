//! Worker heartbeats, and the release of a dead worker's lanes.
//!
//! # When a worker dies after its request
//!
//! Worker A sends delivery 5 of a lane, gets a 200, and is killed before `record` stores that. The lane's `done_seq` is
//! still 4, and A is still its owner.
//!
//! 1. Worker B reads A's counter with each of its own heartbeats, and sees it unchanged for three seconds.
//! 2. B calls `declare_dead`, which ends A's leases. Without that, the lane would become due when its lease expires.
//! 3. The next `claim` finds a due lane that has an owner. It counts a crash, and notes that 5 may have arrived.
//! 4. B sends 5 again, under the same id, by which the receiver recognizes the duplicate.
//!
//! Any later delivery that A had sent but not recorded is repeated too. After three crashes without progress, 5 becomes a
//! dead letter instead, so that it cannot kill workers forever.

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Session, statement};
use uuid::Uuid;

use crate::store::column;

// Makes the leased lanes of worker `$1` due, except those that are locked.
statement!(
    EXPIRE_LEASES = "
    UPDATE outbox_lanes SET ready_at = clock_timestamp(), leased_until = clock_timestamp()
     WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_lanes
                                 WHERE ready_at IS NOT NULL AND owner = $1 AND leased_until > clock_timestamp()
                                 ORDER BY lane_id FOR UPDATE SKIP LOCKED))"
);

// Deletes the records of the lost workers that worker `$1` has replaced. They would count as lost again once it is gone.
statement!(
    FORGET_REPLACED = "
    DELETE FROM outbox_workers_lost AS l USING outbox_workers AS w
     WHERE w.worker_id = $1 AND w.started_at >= l.heartbeat_at
       AND split_part(w.node, ' (process ', 1) = split_part(l.node, ' (process ', 1)"
);

/// Another worker's counter, as read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The worker.
    pub worker_id: Uuid,
    /// Its counter.
    pub count: i64,
}

/// The response to a heartbeat.
#[derive(Debug)]
pub struct Beat {
    /// This worker's counter.
    pub count: i64,
    /// When the counter last started from zero.
    pub(crate) started_at: Timestamp,
    /// Whether the heartbeat has reached a copy of a database.
    pub(crate) is_copy: bool,
    /// When PostgreSQL started.
    pub(crate) server: Timestamp,
    /// The counters of all other workers.
    pub(crate) others: Vec<Heartbeat>,
}

/// Increments this worker's heartbeat counter, registering the worker if needed. `stalled` names a stalled loop.
/// Also returns when the counter last started from zero. That reveals a takeover even if beats whose responses were lost
/// have since raised the counter past its old value. The same statement reads the other workers.
pub async fn beat(session: &Session, worker: Uuid, node: &str, stalled: Option<&str>) -> Result<Beat, DatabaseError> {
    statement!(RECORD_HEARTBEAT = include_str!("sql/workers_heartbeat.sql"));
    let row = session.fetch_one(&RECORD_HEARTBEAT, &[&worker, &node, &stalled, &env!("CARGO_PKG_VERSION")]).await?;

    let ids: Vec<Uuid> = row.get("other_ids");
    let counts: Vec<i64> = row.get("other_counts");
    let others = ids.into_iter().zip(counts).map(|(worker_id, count)| Heartbeat { worker_id, count }).collect();
    Ok(Beat {
        count: row.get("heartbeat"),
        started_at: row.get("started_at"),
        is_copy: row.get("is_copy"),
        server: row.get("server"),
        others,
    })
}

/// The counters of all other workers.
pub async fn others(session: &Session, worker: Uuid) -> Result<Vec<Heartbeat>, DatabaseError> {
    statement!(LIST_OTHER_WORKERS = "SELECT worker_id, heartbeat FROM outbox_workers WHERE worker_id <> $1");
    let rows = session.fetch_all(&LIST_OTHER_WORKERS, &[&worker]).await?;
    Ok(rows.iter().map(|row| Heartbeat { worker_id: row.get(0), count: row.get(1) }).collect())
}

/// Declares a worker dead if its counter is unchanged. Its lanes become due but keep their owner, so that the next
/// claim counts a crash. Returns the number of lanes, or `None` if the counter has changed.
///
/// Locked lanes are skipped. The worker's row then remains with a counter of 0, and a later call releases the rest.
pub async fn declare_dead(session: &mut Session, dead: Heartbeat) -> Result<Option<u64>, DatabaseError> {
    let transaction = session.transaction().await?;
    statement!(MARK_DEAD = "UPDATE outbox_workers SET heartbeat = 0 WHERE worker_id = $1 AND heartbeat = $2");
    let found = transaction.run(&MARK_DEAD, &[&dead.worker_id, &dead.count]).await?;
    if found == 0 {
        return Ok(None);
    }

    transaction.run(&FORGET_REPLACED, &[&dead.worker_id]).await?;
    // Keep a record for alerts, because the worker's row is about to be deleted.
    statement!(
        RECORD_LOST_WORKER = "
        INSERT INTO outbox_workers_lost (worker_id, node, heartbeat_at)
        SELECT worker_id, node, heartbeat_at FROM outbox_workers WHERE worker_id = $1
        ON CONFLICT (worker_id) DO UPDATE SET heartbeat_at = excluded.heartbeat_at, lost_at = excluded.lost_at"
    );
    transaction.run(&RECORD_LOST_WORKER, &[&dead.worker_id]).await?;

    let freed = transaction.run(&EXPIRE_LEASES, &[&dead.worker_id]).await?;
    statement!(
        DELETE_IF_WITHOUT_LEASES = "
        DELETE FROM outbox_workers WHERE worker_id = $1
           AND NOT EXISTS (SELECT FROM outbox_lanes
                            WHERE ready_at IS NOT NULL AND owner = $1 AND leased_until > clock_timestamp())"
    );
    transaction.run(&DELETE_IF_WITHOUT_LEASES, &[&dead.worker_id]).await?;

    transaction.commit().await?;
    Ok(Some(freed))
}

/// Deregisters a worker that is known to have stopped, and releases its lanes as [`declare_dead`] does. Returns the
/// number of lanes. May be repeated.
///
/// A locked lane is skipped, and becomes due when its lease expires.
pub async fn free(session: &mut Session, worker: Uuid) -> Result<u64, DatabaseError> {
    let transaction = session.transaction().await?;
    let freed = transaction.run(&EXPIRE_LEASES, &[&worker]).await?;
    transaction.run(&FORGET_REPLACED, &[&worker]).await?;
    statement!(DELETE_WORKER = "DELETE FROM outbox_workers WHERE worker_id = $1");
    transaction.run(&DELETE_WORKER, &[&worker]).await?;
    transaction.commit().await?;
    Ok(freed)
}

/// The result of [`free_lane`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freed {
    /// The lane is not held under that claim any more.
    Yes,
    /// Nothing was changed, because another transaction has the lane locked.
    Locked,
}

/// Releases one lane as [`free`] does. Advances the epoch, so that a late result cannot renew the lease.
pub async fn free_lane(session: &Session, worker: Uuid, lane_id: i64, epoch: i64) -> Result<Freed, DatabaseError> {
    statement!(
        FREE_LANE = "
        WITH free AS (
            UPDATE outbox_lanes SET ready_at = clock_timestamp(), leased_until = clock_timestamp(), epoch = epoch + 1
             WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_lanes
                                         WHERE lane_id = $2 AND owner = $1 AND epoch = $3 FOR UPDATE SKIP LOCKED))
            RETURNING 1
        )
        SELECT EXISTS (SELECT FROM outbox_lanes WHERE lane_id = $2 AND owner = $1 AND epoch = $3)
               AND NOT EXISTS (SELECT FROM free)"
    );
    let is_locked = session.fetch_one(&FREE_LANE, &[&worker, &lane_id, &epoch]).await?.get(0);
    Ok(if is_locked { Freed::Locked } else { Freed::Yes })
}

/// The ids and epochs of the lanes that this worker owns. Without `among`, it scans every lane that has work.
pub async fn owned_lanes(
    session: &Session,
    worker: Uuid,
    among: Option<&[i64]>,
) -> Result<Vec<(i64, i64)>, DatabaseError> {
    let rows = match among {
        Some(lanes) => {
            statement!(
                LIST_OWNED_AMONG = "SELECT lane_id, epoch FROM outbox_lanes WHERE owner = $1 AND lane_id = ANY ($2)"
            );
            session.fetch_all(&LIST_OWNED_AMONG, &[&worker, &lanes]).await?
        }
        None => {
            statement!(
                LIST_OWNED_LANES = "SELECT lane_id, epoch FROM outbox_lanes WHERE owner = $1 AND ready_at IS NOT NULL"
            );
            session.fetch_all(&LIST_OWNED_LANES, &[&worker]).await?
        }
    };
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}

/// Releases unused claims, given as lane id and epoch, without counting a crash. Returns how many were still valid. May
/// be repeated.
pub async fn give_back(session: &Session, worker: Uuid, lanes: &[(i64, i64)]) -> Result<u64, DatabaseError> {
    statement!(
        GIVE_BACK_LANES = "
        UPDATE outbox_lanes SET ready_at = clock_timestamp(), leased_until = NULL, owner = NULL, epoch = epoch + 1
         WHERE lane_id = ANY (ARRAY(SELECT l.lane_id FROM outbox_lanes AS l
                                      JOIN unnest($2::bigint[], $3::bigint[]) AS g (lane_id, epoch)
                                        ON g.lane_id = l.lane_id AND g.epoch = l.epoch
                                     WHERE l.owner = $1 ORDER BY l.lane_id FOR UPDATE OF l SKIP LOCKED))"
    );
    session
        .run(&GIVE_BACK_LANES, &[&worker, &column(lanes, |(lane_id, _)| *lane_id), &column(lanes, |(_, epoch)| *epoch)])
        .await
}

/// Deregisters this worker after a clean shutdown. If it still holds lanes, its row remains, so that other workers
/// notice the missing heartbeat and release them.
pub async fn leave(session: &Session, worker: Uuid) -> Result<(), DatabaseError> {
    session.run(&FORGET_REPLACED, &[&worker]).await?;

    statement!(DELETE_CONCURRENCY_STATES = "DELETE FROM outbox_windows WHERE worker_id = $1");
    session.run(&DELETE_CONCURRENCY_STATES, &[&worker]).await?;

    statement!(
        DELETE_IF_WITHOUT_LANES = "
        DELETE FROM outbox_workers AS w WHERE worker_id = $1
           AND NOT EXISTS (SELECT FROM outbox_lanes AS l WHERE l.ready_at IS NOT NULL AND l.owner = w.worker_id)"
    );
    session.run(&DELETE_IF_WITHOUT_LANES, &[&worker]).await?;
    Ok(())
}

/// Deletes the records of workers that were lost more than a day ago.
pub async fn forget_lost_workers(session: &Session) -> Result<u64, DatabaseError> {
    statement!(FORGET_LOST_WORKERS = "DELETE FROM outbox_workers_lost WHERE lost_at < now() - interval '1 day'");
    session.run(&FORGET_LOST_WORKERS, &[]).await
}
