//! Replaces a pinned partition with a copy of the rows that are still needed. `DELETE` would not return the space,
//! because nothing is inserted into a past week. One transaction does everything, so a crash changes nothing.

use std::time::Duration;

use jiff::Timestamp;
use tokio_postgres::error::SqlState;
use uuid::Uuid;

use super::{Partition, PartitionRange, pins};
use crate::store::session::Params;
use crate::store::{DatabaseError, Session, Transaction};

/// Attempts to lock the parent table, and the pause in which the work that queued behind an attempt runs.
const LOCK_TRIES: (u32, Duration) = (5, Duration::from_millis(200));

/// The dead letters that can still be replayed.
const OPEN_LETTERS: &str = "
    (SELECT q.delivery_id, q.event_id, q.event_created_at, q.webhook_name, q.format, q.lane_id, q.seq
       FROM outbox_dlq AS q JOIN endpoints AS p ON p.endpoint_id = q.endpoint_id
      WHERE q.state IN ('dead', 'replaying') AND p.state <> 'removed')";

/// The result of [`compact`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compacted {
    /// The partition was replaced by one with this many rows.
    Replaced { rows: u64 },
    /// Its rows are still needed.
    Unchanged,
    /// Another transaction holds a conflicting lock. Try again later.
    Busy,
}

/// Removes the expired rows of a partition. Deliveries that ended at or after `ended_since` are kept. The other tables
/// keep what a stored delivery refers to, so any order is safe, but compacting deliveries first frees the most.
pub(crate) async fn compact(
    session: &mut Session,
    partition: &Partition,
    ended_since: Timestamp,
) -> Result<Compacted, DatabaseError> {
    let needed = needed_rows(partition);
    let params: Params<'_> = &[&ended_since];
    let params = if partition.parent == "outbox_deliveries" { params } else { &[] };
    let transaction = session.transaction().await?;
    transaction.batch_execute("SET LOCAL jit = off; SET LOCAL lock_timeout = '2s'").await?;
    let result = match is_due(&transaction, partition, &needed, params).await {
        Ok(true) => replace(&transaction, partition, &needed, params).await,
        other => other.map(|_| Compacted::Unchanged),
    };
    match result {
        Ok(replaced @ Compacted::Replaced { .. }) => transaction.commit().await.map(|()| replaced),
        Ok(other) => transaction.rollback().await.map(|()| other),
        Err(error) if is_lock_conflict(&error) => transaction.rollback().await.map(|()| Compacted::Busy),
        Err(error) => Err(error),
    }
}

/// A query for the rows to keep. The one for deliveries takes `ended_since` as `$1`.
fn needed_rows(Partition { parent, name, week: PartitionRange { starts_at, ends_at } }: &Partition) -> String {
    let within = |column: &str| format!("{column} >= '{starts_at}' AND {column} < '{ends_at}'");
    let own = within("created_at");
    let older = within("event_created_at");
    let referring = format!(
        "(SELECT lane_id, event_id, webhook_name FROM outbox_deliveries WHERE {own}
          UNION ALL
          SELECT lane_id, event_id, webhook_name FROM outbox_deliveries WHERE {older} AND event_created_at < created_at)"
    );
    let condition = match parent.as_str() {
        "outbox_deliveries" => format!("(lane_id, seq) IN ({})", needed_deliveries(name, *ends_at)),
        "outbox_bodies" => format!(
            "(event_id, webhook_name, format) IN (
                 SELECT d.event_id, d.webhook_name, p.format FROM {referring} AS d
                   JOIN outbox_lanes AS l ON l.lane_id = d.lane_id JOIN endpoints AS p ON p.endpoint_id = l.endpoint_id
                 UNION ALL SELECT q.event_id, q.webhook_name, q.format FROM {OPEN_LETTERS} AS q WHERE {older})"
        ),
        "outbox_events" => format!(
            "event_id IN (SELECT d.event_id FROM {referring} AS d
                          UNION ALL SELECT q.event_id FROM {OPEN_LETTERS} AS q WHERE {older})"
        ),
        _ => format!(
            "(lane_id, seq) IN (SELECT d.lane_id, d.seq FROM outbox_deliveries AS d WHERE d.created_at < '{ends_at}')"
        ),
    };
    // The copy must keep the columns that a newer release has added. These rows are never sent to the client.
    format!("SELECT * FROM {name} WHERE {condition}")
}

/// Selects, in this order: pending deliveries, dead letters, deliveries that ended lately, and each ref's last
/// delivered and last withheld push after a dead letter. Without those, its replay would not be refused as outdated.
fn needed_deliveries(partition: &str, ends_at: Timestamp) -> String {
    format!(
        "SELECT d.lane_id, d.seq FROM outbox_lanes AS l JOIN {partition} AS d ON d.lane_id = l.lane_id AND d.seq > l.done_seq
          WHERE l.last_seq > l.done_seq
         UNION ALL
         SELECT d.lane_id, d.seq FROM {OPEN_LETTERS} AS q JOIN {partition} AS d ON d.delivery_id = q.delivery_id
         UNION ALL
         SELECT l.lane_id, ended.seq FROM outbox_lanes AS l CROSS JOIN LATERAL (
                SELECT a.seq FROM outbox_attempts AS a
                 WHERE a.lane_id = l.lane_id AND a.ends IS NOT NULL AND a.created_at >= $1
                   AND a.seq >= (SELECT min(d.seq) FROM {partition} AS d WHERE d.lane_id = l.lane_id)
                   AND a.seq <= (SELECT max(d.seq) FROM {partition} AS d WHERE d.lane_id = l.lane_id) OFFSET 0) AS ended
          WHERE l.updated_at >= $1
         UNION ALL
         SELECT d.lane_id, max(d.seq)
           FROM (SELECT q.lane_id, min(q.seq) AS seq FROM {OPEN_LETTERS} AS q WHERE q.event_created_at < '{ends_at}' GROUP BY 1) AS dead
           JOIN {partition} AS d ON d.lane_id = dead.lane_id AND d.seq > dead.seq
           JOIN outbox_attempts AS a ON a.lane_id = d.lane_id AND a.seq = d.seq
                AND (a.ends = 'published' OR outbox_is_withheld(a.ends, a.cause_code, a.worker))
           JOIN outbox_events AS e ON e.event_id = d.event_id AND e.created_at = d.event_created_at
          WHERE e.event_type = 'RepositoryPushed' AND e.created_at < '{ends_at}'
          GROUP BY d.lane_id, a.ends, outbox_push_ref(e.payload)"
    )
}

/// Whether the partition has expired rows. Within a day of the last copy, a few do not justify another.
async fn is_due(
    transaction: &Transaction<'_>,
    partition: &Partition,
    needed: &str,
    params: Params<'_>,
) -> Result<bool, DatabaseError> {
    let name = &partition.name;
    let count = format!("SELECT count(*) FROM ({needed}) AS needed");
    let kept: i64 = transaction.query_one(&count, params).await?.try_get(0)?;
    let sql = format!(
        "SELECT count(*) > 0 FROM (SELECT FROM {name} LIMIT 1 OFFSET $1::bigint + coalesce((
             SELECT $1::bigint / 10 FROM outbox_partition_notes WHERE partition = $2 AND compacted_at > now() - interval '1 day'), 0)) AS more"
    );
    Ok(transaction.query_one(&sql, &[&kept, name]).await?.try_get(0)?)
}

async fn replace(
    transaction: &Transaction<'_>,
    Partition { parent, name, week }: &Partition,
    needed: &str,
    params: Params<'_>,
) -> Result<Compacted, DatabaseError> {
    // Backfills and redeliveries take this lock before they refer to an old event.
    transaction.execute("SELECT FROM outbox_retention FOR UPDATE", &[]).await?;
    let attached = "SELECT FROM outbox_partitions WHERE partition = $1 AND NOT detach_pending";
    if !pins::by_backfills(transaction, &[*week]).await?.is_empty()
        || transaction.query_opt(attached, &[name]).await?.is_none()
    {
        return Ok(Compacted::Unchanged);
    }
    // A trial, so that no copy is wasted while a dump runs.
    if !lock(transaction, parent).await? {
        return Ok(Compacted::Busy);
    }
    // The name is new, so that a dump whose snapshot predates the copy fails instead of finding an empty table. The table
    // starts unlogged, so that logical replication does not publish its rows again. The constraint spares ATTACH a scan.
    let PartitionRange { starts_at, ends_at } = week;
    let copy = format!("{parent}_{}_{:08x}", starts_at.strftime("%Y%m%d"), Uuid::new_v4().as_fields().0);
    let create = format!(
        "ROLLBACK TO locked;
         LOCK TABLE {name} IN SHARE MODE;
         CREATE UNLOGGED TABLE {copy} (LIKE {name} INCLUDING ALL,
             CONSTRAINT within_bounds CHECK (created_at >= '{starts_at}' AND created_at < '{ends_at}'))"
    );
    transaction.batch_execute(&create).await?;
    let rows = transaction.execute(&format!("INSERT INTO {copy} {needed} ORDER BY created_at"), params).await?;
    transaction.batch_execute(&format!("ALTER TABLE {copy} SET LOGGED; ANALYZE {copy}")).await?;
    let note = "WITH old AS (DELETE FROM outbox_partition_notes WHERE partition = $1)
                INSERT INTO outbox_partition_notes (partition, ends_at, compacted_at) VALUES ($2, $3, now())";
    transaction.execute(note, &[name, &copy, ends_at]).await?;
    if !lock(transaction, parent).await? {
        return Ok(Compacted::Busy);
    }
    let swap = format!(
        "DROP TABLE {name};
         ALTER TABLE {parent} ATTACH PARTITION {copy} FOR VALUES FROM ('{starts_at}') TO ('{ends_at}');
         ALTER TABLE {copy} DROP CONSTRAINT within_bounds"
    );
    transaction.batch_execute(&swap).await?;
    Ok(Compacted::Replaced { rows })
}

/// Locks a parent table after the savepoint `locked`. Each attempt is short, because it blocks all other work on the table.
async fn lock(transaction: &Transaction<'_>, parent: &str) -> Result<bool, DatabaseError> {
    let sql = format!(
        "SAVEPOINT locked; SET LOCAL lock_timeout = '100ms'; LOCK TABLE ONLY {parent} IN ACCESS EXCLUSIVE MODE"
    );
    for _ in 0..LOCK_TRIES.0 {
        match transaction.batch_execute(&sql).await {
            Err(error) if is_lock_conflict(&error) => transaction.batch_execute("ROLLBACK TO locked").await?,
            result => return result.map(|()| true),
        }
        tokio::time::sleep(LOCK_TRIES.1).await;
    }
    Ok(false)
}

fn is_lock_conflict(error: &DatabaseError) -> bool {
    error.code().is_some_and(|code| [SqlState::LOCK_NOT_AVAILABLE, SqlState::T_R_DEADLOCK_DETECTED].contains(code))
}
