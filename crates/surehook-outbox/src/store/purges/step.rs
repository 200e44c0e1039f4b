//! Runs one step of the next due purge. A step is one transaction that erases a page of rows and advances the cursor.

use uuid::Uuid;

use super::erase::{self, Cursor, ErasedPage, IS_OWN_EVENT, PayloadCounts};
use crate::error::error_chain;
use crate::store::jobs::FAILURES_MAX;
use crate::store::{Database, DatabaseError, Session, Transaction, maintenance, read_row};

/// The result of [`step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeStep {
    /// A page was erased, and the next step is due at once.
    Advanced,
    /// No purge was due, or the step had to wait or has failed. The purge's row says which.
    Idle,
}

/// The value of `outbox_purges.phase`, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
enum Phase {
    Responses,
    DeadLetters,
    Payloads,
    UnsentPayloads,
}

impl Phase {
    fn next(self) -> Option<Self> {
        match self {
            Self::Responses => Some(Self::DeadLetters),
            Self::DeadLetters => Some(Self::Payloads),
            Self::Payloads => Some(Self::UnsentPayloads),
            Self::UnsentPayloads => None,
        }
    }
}

/// A purge whose row is locked.
struct DuePurge {
    job_id: Uuid,
    endpoint_id: Uuid,
    phase: Phase,
    cursor: Cursor,
}

const CHOOSE: &str = "
    SELECT job_id, endpoint_id, phase, after_key, after_seq, after_at FROM outbox_purges
     WHERE state = 'running' AND ($1::uuid IS NULL OR job_id = $1) AND next_at <= clock_timestamp()
     ORDER BY next_at LIMIT 1 FOR UPDATE SKIP LOCKED";

/// After a restore into another cluster, transaction ids can be lower than the stored boundary.
const OBSTACLES: &str = "
    SELECT EXISTS (SELECT FROM outbox_lanes AS l WHERE l.endpoint_id = j.endpoint_id AND l.ready_at IS NOT NULL) AS has_pending,
           j.transactions_before > pg_snapshot_xmin(pg_current_snapshot())::text::bigint
               AND j.transactions_before <= pg_current_xact_id()::text::bigint AS has_older_transaction
      FROM outbox_purges AS j WHERE j.job_id = $1";

/// Polls at a twentieth of the job's age, within bounds.
const WAIT: &str = "
    UPDATE outbox_purges
       SET waiting_for = $2, worked_by = $3, updated_at = clock_timestamp(),
           next_at = clock_timestamp() + least(greatest((clock_timestamp() - created_at) / 20, '50 ms'), '5 s')
     WHERE job_id = $1";

const ADVANCE: &str = "
    UPDATE outbox_purges
       SET phase = coalesce($2, phase), after_key = $3, after_seq = $4, after_at = $5,
           items_done = items_done + $6, items_shared = items_shared + $7, items_needed = items_needed + $8,
           items_total = greatest(CASE WHEN $2 IS NOT NULL THEN items_total END,
                                  items_done + items_shared + items_needed + $6 + $7 + $8),
           state = CASE WHEN $2 IS NULL THEN 'done' ELSE state END,
           ended_at = CASE WHEN $2 IS NULL THEN clock_timestamp() END,
           waiting_for = NULL, failures = 0, last_error = NULL, worked_by = $9,
           next_at = clock_timestamp(), updated_at = clock_timestamp()
     WHERE job_id = $1";

/// Retries after 1, 2, 4, … seconds.
const FAIL: &str = "
    UPDATE outbox_purges
       SET failures = failures + 1, last_error = $2, waiting_for = NULL, updated_at = clock_timestamp(),
           next_at = clock_timestamp() + 2 ^ failures * interval '1 second',
           state = CASE WHEN failures + 1 >= $3 THEN 'failed' ELSE state END,
           ended_at = CASE WHEN failures + 1 >= $3 THEN clock_timestamp() END
     WHERE job_id = $1 AND state = 'running'";

/// Runs one step of the most overdue purge, or of the purge `only`. May be repeated, also concurrently.
pub async fn step(database: &Database, only: Option<Uuid>, worked_by: &str) -> Result<PurgeStep, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let Some(purge) = lock_due(&transaction, only).await? else { return Ok(PurgeStep::Idle) };
    match work(&transaction, &purge, worked_by).await {
        Ok(PurgeStep::Advanced) => {
            transaction.commit().await?;
            Ok(PurgeStep::Advanced)
        }
        Ok(PurgeStep::Idle) => {
            transaction.commit().await?;
            // The removal has skipped the lanes that were locked, and the next sweep may be a minute away.
            maintenance::cancel_removed(&session, Some(purge.endpoint_id)).await?;
            Ok(PurgeStep::Idle)
        }
        Err(error) => {
            transaction.rollback().await?;
            record_failure(&session, purge.job_id, &error_chain(&error)).await?;
            Ok(PurgeStep::Idle)
        }
    }
}

async fn lock_due(transaction: &Transaction<'_>, only: Option<Uuid>) -> Result<Option<DuePurge>, DatabaseError> {
    let Some(row) = transaction.query_opt(CHOOSE, &[&only]).await? else { return Ok(None) };
    let phase: &str = row.try_get("phase")?;
    let phase = phase.parse().map_err(|_| DatabaseError::Unsuitable(format!("unknown phase of a purge: {phase}")))?;
    let cursor = read_row!(row => Cursor { after_key, after_seq, after_at });
    Ok(Some(read_row!(row => DuePurge { job_id, endpoint_id; phase, cursor })))
}

async fn work(transaction: &Transaction<'_>, purge: &DuePurge, worked_by: &str) -> Result<PurgeStep, DatabaseError> {
    let DuePurge { job_id, endpoint_id, phase, cursor } = purge;
    // Compiling a plan that covers every partition takes longer than running it.
    transaction.batch_execute("SET LOCAL jit = off").await?;
    if let Some(obstacle) = obstacle(transaction, purge).await? {
        transaction.execute(WAIT, &[job_id, &obstacle, &worked_by]).await?;
        return Ok(PurgeStep::Idle);
    }
    // Retention takes this lock to copy a partition, and backfills and redeliveries before they refer to an old event.
    transaction.execute("SELECT FROM outbox_retention FOR UPDATE", &[]).await?;
    let ErasedPage { next, payloads } = match phase {
        Phase::Responses => erase::responses(transaction, *endpoint_id, cursor).await?,
        Phase::DeadLetters => erase::dead_letters(transaction, *endpoint_id, cursor).await?,
        Phase::Payloads => erase::payloads(transaction, *endpoint_id, cursor).await?,
        Phase::UnsentPayloads => erase::unsent_payloads(transaction, *endpoint_id, cursor).await?,
    };
    let next_phase = if next.is_some() { Some(*phase) } else { phase.next() };
    let next_phase: Option<&str> = next_phase.map(Into::into);
    let Cursor { after_key, after_seq, after_at } = next.unwrap_or_default();
    let PayloadCounts { erased, shared, needed } = payloads;
    transaction
        .execute(
            ADVANCE,
            &[job_id, &next_phase, &after_key, &after_seq, &after_at, &erased, &shared, &needed, &worked_by],
        )
        .await?;
    Ok(PurgeStep::Advanced)
}

/// Describes whatever could still write the rows of the current phase, or send them once they are erased.
async fn obstacle(transaction: &Transaction<'_>, purge: &DuePurge) -> Result<Option<String>, DatabaseError> {
    let found = transaction.query_one(OBSTACLES, &[&purge.job_id]).await?;
    // Until its lane is cancelled, the response to a request in flight is recorded.
    if found.try_get("has_pending")? {
        return Ok(Some("a transaction that has locked pending deliveries of the endpoint".into()));
    }
    if matches!(purge.phase, Phase::Responses | Phase::DeadLetters) {
        return Ok(None);
    }
    if found.try_get("has_older_transaction")? {
        return Ok(Some("the end of a transaction that began before the purge".into()));
    }
    if purge.phase == Phase::UnsentPayloads && has_staged_events(transaction, purge.job_id).await? {
        return Ok(Some("a worker to pick up published events in the endpoint's scope".into()));
    }
    Ok(None)
}

async fn has_staged_events(transaction: &Transaction<'_>, job_id: Uuid) -> Result<bool, DatabaseError> {
    let sql = format!(
        "SELECT EXISTS (SELECT FROM outbox_purges AS j JOIN endpoints AS own USING (endpoint_id), outbox_staged_events AS e
                         WHERE j.job_id = $1 AND e.staged_at <= j.created_at AND {IS_OWN_EVENT})"
    );
    Ok(transaction.query_one(&sql, &[&job_id]).await?.try_get(0)?)
}

async fn record_failure(session: &Session, job_id: Uuid, error: &str) -> Result<(), DatabaseError> {
    tracing::warn!(%job_id, error, "a step of a purge failed");
    session.execute(FAIL, &[&job_id, &error, &FAILURES_MAX]).await.map(drop)
}
