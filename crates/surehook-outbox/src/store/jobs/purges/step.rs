//! Runs one step of the next due purge. A step is one transaction that erases a page of rows and advances the cursor.

use surehook_runtime::error::error_chain;
use surehook_runtime::postgres::reader_plans::disable_jit;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Session, Transaction, read_row, statement};
use uuid::Uuid;

use super::erase::{self, Cursor, ErasedPage};
use super::owner;
use super::payloads::PayloadCounts;
use crate::store::endpoints::cancellation;
use crate::store::endpoints::purge_conditions::STAGED_EVENTS;
use crate::store::jobs::FAILURES_MAX;
use crate::store::retention::LOCK_RETENTION;

/// The result of [`step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeStep {
    /// A page was erased, and the next step is due at once.
    Advanced,
    /// No purge was due, or the step had to wait or has failed. The purge's row says which.
    Idle,
}

/// The value of `outbox_purges.phase`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
enum Phase {
    Responses,
    DeadLetters,
    Payloads,
    UnsentPayloads,
    Renderings,
    OwnerPayloads,
    OwnerLetters,
}

/// A purge whose row is locked.
struct DuePurge {
    job_id: Uuid,
    is_of_owner: bool,
    /// The endpoint that it is erasing. `None` after the last endpoint of an owner.
    endpoint_id: Option<Uuid>,
    items_needed: i64,
    phase: Phase,
    cursor: Cursor,
}

impl DuePurge {
    /// The phase after this page, or `None` if the purge is done.
    fn next_phase(&self, page: &ErasedPage) -> Option<Phase> {
        if page.next.is_some() {
            return Some(self.phase);
        }
        let is_awaited = self.items_needed > 0 || page.payloads.awaited_by.is_some();
        match self.phase {
            Phase::Responses if self.endpoint_id.is_none() => Some(Phase::OwnerPayloads),
            Phase::Responses => Some(Phase::DeadLetters),
            Phase::DeadLetters if self.is_of_owner => Some(Phase::Renderings),
            Phase::DeadLetters => Some(Phase::Payloads),
            Phase::Payloads => Some(Phase::UnsentPayloads),
            // The owner's next endpoint follows.
            Phase::Renderings => Some(Phase::Responses),
            Phase::OwnerPayloads => Some(Phase::OwnerLetters),
            Phase::OwnerLetters if is_awaited => Some(Phase::OwnerPayloads),
            Phase::UnsentPayloads | Phase::OwnerLetters => None,
        }
    }
}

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
            if purge.endpoint_id.is_some() {
                cancellation::cancel_removed(&session, purge.endpoint_id).await?;
            }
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
    statement!(
        LOCK_DUE_PURGE = "
        SELECT job_id, owner IS NOT NULL AS is_of_owner, items_needed, phase, after_key, after_seq, after_at,
               coalesce(endpoint_id, owner_endpoint_ids[endpoints_done + 1]) AS endpoint_id
          FROM outbox_purges
         WHERE state = 'running' AND ($1::uuid IS NULL OR job_id = $1) AND next_at <= clock_timestamp()
         ORDER BY next_at LIMIT 1 FOR UPDATE SKIP LOCKED"
    );
    let Some(row) = transaction.fetch_optional(&LOCK_DUE_PURGE, &[&only]).await? else { return Ok(None) };
    let phase: &str = row.try_get("phase")?;
    let phase = phase.parse().map_err(|_| DatabaseError::Unsuitable(format!("unknown phase of a purge: {phase}")))?;
    let cursor = read_row!(row => Cursor { after_key, after_seq, after_at });
    Ok(Some(read_row!(row => DuePurge { job_id, is_of_owner, endpoint_id, items_needed; phase, cursor })))
}

async fn work(transaction: &Transaction<'_>, purge: &DuePurge, worked_by: &str) -> Result<PurgeStep, DatabaseError> {
    let job_id = &purge.job_id;
    disable_jit(transaction).await?;
    if let Some(obstacle) = obstacle(transaction, purge).await? {
        // Polls at a twentieth of the job's age, within bounds.
        statement!(
            WAIT_FOR_OBSTACLE = "
            UPDATE outbox_purges
               SET waiting_for = $2, worked_by = $3, updated_at = clock_timestamp(),
                   next_at = clock_timestamp()
                             + least(greatest((clock_timestamp() - created_at) / 20, '50 ms'), '5 s')
             WHERE job_id = $1"
        );
        transaction.run(&WAIT_FOR_OBSTACLE, &[job_id, &obstacle, &worked_by]).await?;
        return Ok(PurgeStep::Idle);
    }
    // Retention takes this lock to copy a partition, and backfills and redeliveries before they refer to an old event.
    transaction.run(&LOCK_RETENTION, &[]).await?;
    let page = erase_page(transaction, purge).await?;
    let next_phase = purge.next_phase(&page);
    let phase: Option<&str> = next_phase.map(Into::into);
    let Cursor { after_key, after_seq, after_at } = page.next.unwrap_or_default();
    let PayloadCounts { erased, shared, needed, awaited_by } = page.payloads;
    statement!(RECORD_PROGRESS = include_str!("sql/step_record_progress.sql"));
    transaction
        .run(
            &RECORD_PROGRESS,
            &[job_id, &phase, &after_key, &after_seq, &after_at, &erased, &shared, &needed, &worked_by, &awaited_by],
        )
        .await?;
    if purge.phase == Phase::Renderings && next_phase == Some(Phase::Responses) {
        statement!(
            START_NEXT_ENDPOINT = "UPDATE outbox_purges SET endpoints_done = endpoints_done + 1 WHERE job_id = $1"
        );
        transaction.run(&START_NEXT_ENDPOINT, &[job_id]).await?;
    }
    if purge.phase == Phase::OwnerLetters && next_phase == Some(Phase::OwnerPayloads) {
        // Waits in the same way before another pass over the events that other endpoints await.
        statement!(
            WAIT_FOR_ENDPOINT = "
            UPDATE outbox_purges
               SET waiting_for = format('endpoint %s to receive or dismiss events of the owner', awaited_by),
                   next_at = clock_timestamp()
                             + least(greatest((clock_timestamp() - created_at) / 20, '250 ms'), '10 min')
             WHERE job_id = $1"
        );
        transaction.run(&WAIT_FOR_ENDPOINT, &[job_id]).await?;
    }
    Ok(PurgeStep::Advanced)
}

async fn erase_page(transaction: &Transaction<'_>, purge: &DuePurge) -> Result<ErasedPage, DatabaseError> {
    let cursor = &purge.cursor;
    match (purge.phase, purge.endpoint_id) {
        (Phase::OwnerPayloads, _) => owner::payloads(transaction, purge.job_id, cursor).await,
        (Phase::OwnerLetters, _) => owner::dead_letters(transaction, purge.job_id).await,
        (_, None) => Ok(ErasedPage::default()),
        (Phase::Responses, Some(id)) => erase::responses(transaction, id, cursor).await,
        (Phase::DeadLetters, Some(id)) => erase::dead_letters(transaction, id, cursor).await,
        (Phase::Renderings, Some(id)) => erase::renderings(transaction, id, cursor).await,
        (Phase::Payloads, Some(id)) => erase::payloads(transaction, id, cursor).await,
        (Phase::UnsentPayloads, Some(id)) => erase::unsent_payloads(transaction, purge.job_id, id, cursor).await,
    }
}

/// Describes whatever could still write the rows of the current phase, or send them once they are erased.
async fn obstacle(transaction: &Transaction<'_>, purge: &DuePurge) -> Result<Option<String>, DatabaseError> {
    // After a restore into another cluster, transaction ids can be lower than the stored boundary.
    statement!(
        READ_OBSTACLES = "
        SELECT EXISTS (SELECT FROM outbox_lanes AS l
                        WHERE l.endpoint_id = $2 AND l.ready_at IS NOT NULL) AS has_pending,
               j.transactions_before > pg_snapshot_xmin(pg_current_snapshot())::text::bigint
                   AND j.transactions_before <= pg_current_xact_id()::text::bigint AS has_older_transaction
          FROM outbox_purges AS j WHERE j.job_id = $1"
    );
    let found = transaction.fetch_one(&READ_OBSTACLES, &[&purge.job_id, &purge.endpoint_id]).await?;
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
    let erases_unsent = matches!(purge.phase, Phase::UnsentPayloads | Phase::OwnerPayloads);
    if erases_unsent && has_staged_events(transaction, purge.job_id).await? {
        return Ok(Some("a worker to pick up published events".into()));
    }
    Ok(None)
}

async fn has_staged_events(transaction: &Transaction<'_>, job_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        HAS_STAGED_EVENTS = "SELECT EXISTS ({STAGED_EVENTS}) FROM outbox_purges AS j WHERE j.job_id = $1",
        STAGED_EVENTS
    );
    Ok(transaction.fetch_one(&HAS_STAGED_EVENTS, &[&job_id]).await?.try_get(0)?)
}

async fn record_failure(session: &Session, job_id: Uuid, error: &str) -> Result<(), DatabaseError> {
    tracing::warn!(%job_id, error, "a step of a purge failed");
    // Retries after 1, 2, 4, … seconds.
    statement!(
        RECORD_FAILURE = "
        UPDATE outbox_purges
           SET failures = failures + 1, last_error = $2, waiting_for = NULL, updated_at = clock_timestamp(),
               next_at = clock_timestamp() + 2 ^ failures * interval '1 second',
               state = CASE WHEN failures + 1 >= $3 THEN 'failed' ELSE state END,
               ended_at = CASE WHEN failures + 1 >= $3 THEN clock_timestamp() END
         WHERE job_id = $1 AND state = 'running'"
    );
    session.run(&RECORD_FAILURE, &[&job_id, &error, &FAILURES_MAX]).await.map(drop)
}
