//! Removes a partition in steps: mark, detach, drop. Each step reads the partition's state first, so removal resumes
//! after a crash or a lock timeout.

use std::collections::BTreeSet;

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Session, Statement, statement};
use tokio_postgres::error::SqlState;

use super::pins::{self, Pins};
use super::{LOCK_RETENTION, Partition, PartitionRange};
use crate::store::column;

/// The state of a partition that is marked for removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Attached,
    /// A `DETACH … CONCURRENTLY` was interrupted. Queries no longer see the partition, but the catalog still lists it.
    DetachPending,
    Detached,
    Gone,
}

/// The result of [`step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stepped {
    /// More steps remain.
    On,
    /// The partition and its mark were removed.
    Gone,
    /// Another transaction holds a conflicting lock. Try again later.
    Busy,
}

// The timeout for a lock request that blocks no other work.
statement!(SET_SESSION_TIMEOUT = "SET lock_timeout = '2s'");
statement!(SET_LOCAL_TIMEOUT = "SET LOCAL lock_timeout = '2s'");
// The timeout for a lock request that blocks all inserts while it waits.
statement!(SET_SHORT_LOCAL_TIMEOUT = "SET LOCAL lock_timeout = '100ms'");

statement! {
    fn detach_partition(parent: &str, partition: &str, mode: &str) =
        "ALTER TABLE {parent} DETACH PARTITION {partition} {mode}",
        parent, partition, mode;
    shapes = ["", "CONCURRENTLY", "FINALIZE"].map(|mode| detach_partition("outbox_events", "outbox_events", mode));
}

statement! {
    fn drop_partition(partition: &str) = "DROP TABLE {partition}", partition;
    shapes = [drop_partition("outbox_events")];
}

/// Marks partitions for removal and returns them, except those that a new backfill needs. Creating a backfill takes the
/// same lock and excludes marked weeks. Any later run can finish the removal.
pub async fn decide<'a>(
    session: &mut Session,
    partitions: &[&'a Partition],
) -> Result<Vec<&'a Partition>, DatabaseError> {
    let transaction = session.transaction().await?;
    transaction.run(&LOCK_RETENTION, &[]).await?;
    let weeks: Vec<PartitionRange> =
        partitions.iter().map(|partition| partition.week).collect::<BTreeSet<_>>().into_iter().collect();
    let mut held = Pins::default();
    held.add(pins::by_backfills(&transaction, &weeks).await?);
    // A backfill that started and finished since the pins were computed has left pending deliveries.
    held.add(pins::by_older_events(&transaction, &weeks).await?);
    let partitions: Vec<&Partition> = partitions.iter().copied().filter(|p| !held.hold(p.week)).collect();
    statement!(
        MARK_PARTITIONS = "
        INSERT INTO outbox_partition_notes (partition, ends_at, leaving_since)
        SELECT partition, ends_at, now() FROM unnest($1::text[], $2::timestamptz[]) AS u (partition, ends_at)
        ON CONFLICT (partition) DO UPDATE
           SET leaving_since = coalesce(outbox_partition_notes.leaving_since, excluded.leaving_since)"
    );
    transaction
        .run(&MARK_PARTITIONS, &[&column(&partitions, |p| p.name.as_str()), &column(&partitions, |p| p.week.ends_at)])
        .await?;
    transaction.commit().await?;
    Ok(partitions)
}

/// Unmarks partitions that have become pinned, if they are still attached.
pub async fn unmark(session: &Session, partitions: &[&Partition]) -> Result<(), DatabaseError> {
    statement!(
        UNMARK_PARTITIONS = "
        UPDATE outbox_partition_notes SET leaving_since = NULL
         WHERE partition = ANY ($1) AND leaving_since IS NOT NULL
           AND EXISTS (SELECT FROM outbox_partitions AS p
                        WHERE p.partition = outbox_partition_notes.partition AND NOT p.detach_pending)"
    );
    session.run(&UNMARK_PARTITIONS, &[&column(partitions, |p| p.name.as_str())]).await?;
    Ok(())
}

/// Lists partitions whose removal was interrupted during or after the detach. A pending detach comes with its parent
/// table, from which nothing else can be detached until it completes.
pub async fn unfinished(session: &Session) -> Result<Vec<(String, Option<String>)>, DatabaseError> {
    statement!(
        LIST_UNFINISHED = "
        SELECT n.partition, p.parent
          FROM outbox_partition_notes AS n LEFT JOIN outbox_partitions AS p ON p.partition = n.partition
         WHERE n.leaving_since IS NOT NULL AND coalesce(p.detach_pending, true) ORDER BY n.ends_at, n.partition"
    );
    session.fetch_pairs(&LIST_UNFINISHED, &[]).await
}

/// Runs the next removal step for a partition that [`decide`] marked. May be repeated, also after an error.
pub async fn step(session: &mut Session, partition: &str) -> Result<Stepped, DatabaseError> {
    let (state, parent) = read_state(session, partition).await?;
    let stepped = match state {
        State::Attached => detach(session, &parent, partition).await,
        State::DetachPending => {
            run_with_timeout(session, &SET_LOCAL_TIMEOUT, &detach_partition(&parent, partition, "FINALIZE")).await
        }
        // Once it is detached, only a query that names it directly can block this.
        State::Detached => run_with_timeout(session, &SET_LOCAL_TIMEOUT, &drop_partition(partition)).await,
        State::Gone => {
            statement!(DELETE_NOTE = "DELETE FROM outbox_partition_notes WHERE partition = $1");
            session.run(&DELETE_NOTE, &[&partition]).await?;
            return Ok(Stepped::Gone);
        }
    };
    match stepped {
        Ok(()) => Ok(Stepped::On),
        Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => Ok(Stepped::Busy),
        Err(error) => Err(error),
    }
}

async fn read_state(session: &Session, partition: &str) -> Result<(State, String), DatabaseError> {
    statement!(
        READ_STATE = "
        SELECT to_regclass($1) IS NOT NULL AS is_there, p.detach_pending, p.parent
          FROM (VALUES (1)) AS one LEFT JOIN outbox_partitions AS p ON p.partition = $1"
    );
    let row = session.fetch_one(&READ_STATE, &[&partition]).await?;
    let parent: Option<String> = row.try_get("parent")?;
    let state = match row.try_get::<_, Option<bool>>("detach_pending")? {
        Some(true) => State::DetachPending,
        Some(false) => State::Attached,
        None if row.try_get("is_there")? => State::Detached,
        None => State::Gone,
    };
    Ok((state, parent.unwrap_or_default()))
}

/// On a direct connection, uses `CONCURRENTLY`, which waits for readers without blocking other work. Behind a pooler
/// its session-level lock timeout would be lost or leaked, so a plain detach runs in a transaction with a short
/// timeout.
async fn detach(session: &mut Session, parent: &str, partition: &str) -> Result<(), DatabaseError> {
    if session.is_pooled() {
        return run_with_timeout(session, &SET_SHORT_LOCAL_TIMEOUT, &detach_partition(parent, partition, "")).await;
    }
    session.run_batch(&SET_SESSION_TIMEOUT).await?;
    let detached = session.run_batch(&detach_partition(parent, partition, "CONCURRENTLY")).await;
    statement!(RESET_TIMEOUT = "RESET lock_timeout");
    session.run_batch(&RESET_TIMEOUT).await?;
    detached
}

async fn run_with_timeout(
    session: &mut Session,
    limit: &Statement,
    statement: &Statement,
) -> Result<(), DatabaseError> {
    let transaction = session.transaction().await?;
    transaction.run_batch(limit).await?;
    transaction.run_batch(statement).await?;
    transaction.commit().await
}

/// Deletes the records of partitions that an operator has dropped.
pub async fn forget_dropped(session: &Session, until: Timestamp) -> Result<u64, DatabaseError> {
    statement!(
        FORGET_DROPPED = "
        DELETE FROM outbox_partition_notes
         WHERE leaving_since IS NULL AND ends_at <= $1 AND to_regclass(partition) IS NULL"
    );
    session.run(&FORGET_DROPPED, &[&until]).await
}
