//! The work of a purge. Each step erases a page of rows and advances the cursor.

use surehook_runtime::postgres::reader_plans::disable_jit;
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, read_row, statement};
use uuid::Uuid;

use super::erase::{self, Cursor, ErasedPage};
use super::owner;
use super::payloads::PayloadCounts;
use crate::store::endpoints::purge_conditions::STAGED_EVENTS;
use crate::store::jobs::JobState;
use crate::store::jobs::step::Progress;
use crate::store::retention::LOCK_RETENTION;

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

/// Erases the next page of a purge whose row is locked, and records that. If something is in its way, it waits instead.
pub(in crate::store::jobs) async fn work(
    transaction: &Transaction<'_>,
    job_id: Uuid,
    worked_by: &str,
) -> Result<Progress, DatabaseError> {
    let purge = &read(transaction, job_id).await?;
    let job_id = &job_id;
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
        return Ok(Progress { waits: true, removed_endpoint_id: purge.endpoint_id, ..Progress::default() });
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
    Ok(Progress { ends: next_phase.is_none().then_some(JobState::Done), ..Progress::default() })
}

async fn read(transaction: &Transaction<'_>, job_id: Uuid) -> Result<DuePurge, DatabaseError> {
    statement!(
        READ_PURGE = "
        SELECT owner IS NOT NULL AS is_of_owner, items_needed, phase, after_key, after_seq, after_at,
               coalesce(endpoint_id, owner_endpoint_ids[endpoints_done + 1]) AS endpoint_id
          FROM outbox_purges WHERE job_id = $1"
    );
    let row = transaction.fetch_one(&READ_PURGE, &[&job_id]).await?;
    let phase: &str = row.try_get("phase")?;
    let phase = phase.parse().map_err(|_| DatabaseError::Unsuitable(format!("unknown phase of a purge: {phase}")))?;
    let cursor = read_row!(row => Cursor { after_key, after_seq, after_at });
    Ok(read_row!(row => DuePurge { is_of_owner, endpoint_id, items_needed; job_id, phase, cursor }))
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
