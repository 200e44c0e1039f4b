//! The workers' heartbeats, and what is taken from one that is dead.

use jiff::Timestamp;
use uuid::Uuid;

use super::{Database, DatabaseError, Session, column};

/// Another worker's counter, as read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The worker.
    pub worker_id: Uuid,
    /// Its counter.
    pub count: i64,
}

/// Moves this worker's counter, making its row at the first time, and returns it. A counter that did not grow says that this
/// worker was declared dead meanwhile. `stalled` names a loop of it that stands still.
pub async fn beat(session: &Session, worker: Uuid, node: &str, stalled: Option<&str>) -> Result<i64, DatabaseError> {
    Ok(beat_with_start(session, worker, node, stalled).await?.0)
}

/// Like [`beat`], and also returns when the counter last started from zero. That reveals a takeover even if beats whose
/// responses were lost have since raised the counter past its old value.
pub(crate) async fn beat_with_start(
    session: &Session,
    worker: Uuid,
    node: &str,
    stalled: Option<&str>,
) -> Result<(i64, Timestamp), DatabaseError> {
    let row = session
        .query_one(
            "INSERT INTO outbox_workers (worker_id, node, heartbeat, stalled) VALUES ($1, $2, 1, $3)
             ON CONFLICT (worker_id) DO UPDATE SET heartbeat = outbox_workers.heartbeat + 1, heartbeat_at = now(), stalled = excluded.stalled,
                 started_at = CASE WHEN outbox_workers.heartbeat = 0 THEN now() ELSE outbox_workers.started_at END
             RETURNING heartbeat, started_at",
            &[&worker, &node, &stalled],
        )
        .await?;
    Ok((row.get(0), row.get(1)))
}

/// The counters of all other workers.
pub async fn others(session: &Session, worker: Uuid) -> Result<Vec<Heartbeat>, DatabaseError> {
    let rows =
        session.query("SELECT worker_id, heartbeat FROM outbox_workers WHERE worker_id <> $1", &[&worker]).await?;
    Ok(rows.iter().map(|row| Heartbeat { worker_id: row.get(0), count: row.get(1) }).collect())
}

/// Declares a worker dead, if its counter still stands where it was seen: its lanes are due at once, still bearing its
/// name, so that their next claim counts a crash. Returns how many lanes that were; None if the counter had moved.
///
/// A lane that another has locked at this moment is passed over. Then the row stays, with its counter at 0, and whoever
/// finds it standing again frees the rest.
pub async fn declare_dead(session: &mut Session, dead: Heartbeat) -> Result<Option<u64>, DatabaseError> {
    let transaction = session.transaction().await?;
    let found = transaction
        .execute(
            "UPDATE outbox_workers SET heartbeat = 0 WHERE worker_id = $1 AND heartbeat = $2",
            &[&dead.worker_id, &dead.count],
        )
        .await?;
    if found == 0 {
        return Ok(None);
    }
    // Noted, so that a person learns of it although the row goes.
    transaction
        .execute(
            "INSERT INTO outbox_workers_lost (worker_id, node, heartbeat_at)
             SELECT worker_id, node, heartbeat_at FROM outbox_workers WHERE worker_id = $1
             ON CONFLICT (worker_id) DO UPDATE SET heartbeat_at = excluded.heartbeat_at, lost_at = excluded.lost_at",
            &[&dead.worker_id],
        )
        .await?;
    let freed = transaction
        .execute(
            "UPDATE outbox_lanes SET ready_at = clock_timestamp(), leased_until = clock_timestamp()
              WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_lanes
                                          WHERE ready_at IS NOT NULL AND owner = $1 AND leased_until > clock_timestamp()
                                          ORDER BY lane_id FOR UPDATE SKIP LOCKED))",
            &[&dead.worker_id],
        )
        .await?;
    transaction
        .execute(
            "DELETE FROM outbox_workers WHERE worker_id = $1
                AND NOT EXISTS (SELECT FROM outbox_lanes WHERE ready_at IS NOT NULL AND owner = $1 AND leased_until > clock_timestamp())",
            &[&dead.worker_id],
        )
        .await?;
    transaction.commit().await?;
    Ok(Some(freed))
}

/// Frees the lanes of a worker that is known to do nothing any more, as [`declare_dead`] does, and takes its row away: they are
/// due at once, still bearing its name, so that their next claim counts a crash. Returns how many. Err: may be repeated.
///
/// A lane that another has locked at this moment is free when its lease ends.
pub async fn free(session: &mut Session, worker: Uuid) -> Result<u64, DatabaseError> {
    let transaction = session.transaction().await?;
    let freed = transaction
        .execute(
            "UPDATE outbox_lanes SET ready_at = clock_timestamp(), leased_until = clock_timestamp()
              WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_lanes
                                          WHERE ready_at IS NOT NULL AND owner = $1 AND leased_until > clock_timestamp()
                                          ORDER BY lane_id FOR UPDATE SKIP LOCKED))",
            &[&worker],
        )
        .await?;
    transaction.execute("DELETE FROM outbox_workers WHERE worker_id = $1", &[&worker]).await?;
    transaction.commit().await?;
    Ok(freed)
}

/// What [`free_lane`] did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freed {
    /// The lane is not held under that claim any more.
    Yes,
    /// Nothing was changed: another has it locked at this moment.
    Locked,
}

/// The same for the one lane that was claimed under this epoch, which ends: what is still to be recorded under it would hold the lane again.
pub async fn free_lane(session: &Session, worker: Uuid, lane_id: i64, epoch: i64) -> Result<Freed, DatabaseError> {
    let sql = "WITH free AS (
                   UPDATE outbox_lanes SET ready_at = clock_timestamp(), leased_until = clock_timestamp(), epoch = epoch + 1
                    WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_lanes WHERE lane_id = $2 AND owner = $1 AND epoch = $3 FOR UPDATE SKIP LOCKED))
                   RETURNING 1
               )
               SELECT EXISTS (SELECT FROM outbox_lanes WHERE lane_id = $2 AND owner = $1 AND epoch = $3) AND NOT EXISTS (SELECT FROM free)";
    let is_locked = session.query_one(sql, &[&worker, &lane_id, &epoch]).await?.get(0);
    Ok(if is_locked { Freed::Locked } else { Freed::Yes })
}

/// The lanes that bear this worker's name, of all or `among` these, with the epochs of their claims. All of them cost a look at
/// every lane that has work.
pub async fn named(session: &Session, worker: Uuid, among: Option<&[i64]>) -> Result<Vec<(i64, i64)>, DatabaseError> {
    let rows = match among {
        Some(lanes) => {
            let sql = "SELECT lane_id, epoch FROM outbox_lanes WHERE owner = $1 AND lane_id = ANY ($2)";
            session.query(sql, &[&worker, &lanes]).await?
        }
        None => {
            let sql = "SELECT lane_id, epoch FROM outbox_lanes WHERE owner = $1 AND ready_at IS NOT NULL";
            session.query(sql, &[&worker]).await?
        }
    };
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}

/// Gives back lanes (with the epochs of their claims) on which nobody has worked: nothing is charged. Returns how many still were
/// this worker's by those claims. Err: may be repeated.
pub async fn give_back(session: &Session, worker: Uuid, lanes: &[(i64, i64)]) -> Result<u64, DatabaseError> {
    session
        .execute(
            "UPDATE outbox_lanes SET ready_at = clock_timestamp(), leased_until = NULL, owner = NULL, epoch = epoch + 1
              WHERE lane_id = ANY (ARRAY(SELECT l.lane_id FROM outbox_lanes AS l
                                           JOIN unnest($2::bigint[], $3::bigint[]) AS g (lane_id, epoch) ON g.lane_id = l.lane_id AND g.epoch = l.epoch
                                          WHERE l.owner = $1 ORDER BY l.lane_id FOR UPDATE OF l SKIP LOCKED))",
            &[&worker, &column(lanes, |(lane_id, _)| *lane_id), &column(lanes, |(_, epoch)| *epoch)],
        )
        .await
}

/// How many workers moved their heartbeat within the last 10 s. A read: may be repeated.
pub async fn count_alive(database: &Database) -> Result<i64, DatabaseError> {
    let sql = "SELECT count(*) FROM outbox_workers WHERE heartbeat_at > now() - interval '10 seconds'";
    Ok(database.session().await?.query_one(sql, &[]).await?.get(0))
}

/// Takes this worker's row away at the end of a clean stop, when it holds no lane any more. While it does the row stays, so that the others
/// see that its heartbeat stands still, and free them.
pub async fn leave(session: &Session, worker: Uuid) -> Result<(), DatabaseError> {
    session.execute("DELETE FROM outbox_windows WHERE worker_id = $1", &[&worker]).await?;
    session
        .execute(
            "DELETE FROM outbox_workers AS w WHERE worker_id = $1
                AND NOT EXISTS (SELECT FROM outbox_lanes AS l WHERE l.ready_at IS NOT NULL AND l.owner = w.worker_id)",
            &[&worker],
        )
        .await?;
    Ok(())
}
