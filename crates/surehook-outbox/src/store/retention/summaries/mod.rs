//! Stores the facts about expired history that decide what happens to the rows that outlive it.
//! `docs/development/aging.md` lists those rows.
//!
//! A [`Summarizer`] works through the [`Stage`]s, one page and one transaction at a time. Two cursors in
//! `outbox_retention` record how far the events and the attempts have been read, so that no later run reads them again.
//! If a page fails for long, [`Summarizer::give_up`] records that instead, and the history is removed nevertheless.

mod subjects;
mod successes;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use jiff::Timestamp;
use surehook_runtime::postgres::reader_plans::disable_jit;
use surehook_runtime::{DatabaseError, Plan, RunStatement as _, Session, Transaction, statement};
use uuid::Uuid;

pub(crate) use self::subjects::forget_subjects;
use self::successes::FailingSource;
pub(crate) use self::successes::forget_successes;
use super::PartitionRange;
use super::pins::{self, Pins};

/// A part of the work, with the rows that remain.
#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Lists the events of a week that are kept for their deliveries.
    ListDeliveries(PartitionRange),
    /// Lists the events that are kept for dead letters. It comes second, because a delivery can become a letter.
    ListLetters { after: Uuid, expiring: PartitionRange },
    /// Stores the expiring events that outdate a listed one.
    ReadEvents(PartitionRange),
    /// Does the same for the listed events, before they leave the list.
    ReviewKept { after: Uuid },
    /// Finds the sources that have old dead letters.
    FindFailing { after: Uuid },
    /// Stores their successes.
    ReadAttempts(PartitionRange),
}

/// The summaries that one run must store before it removes any row.
pub(crate) struct Summarizer {
    stages: VecDeque<Stage>,
    failing: BTreeSet<FailingSource>,
    /// The end of the last week from which rows can be removed.
    until: Timestamp,
    /// Deliveries that ended at or after this time are kept.
    ended_since: Timestamp,
}

impl Summarizer {
    /// Plans the work for the expired `weeks`. Returns `None` if no row can be removed from them.
    pub(crate) async fn plan(
        session: &Session,
        weeks: &[PartitionRange],
        pins: &Pins,
        ended_since: Timestamp,
    ) -> Result<Option<Self>, DatabaseError> {
        statement!(
            READ_CURSORS = "
            SELECT coalesce(events_read_until, 'epoch'), coalesce(attempts_read_until, 'epoch') FROM outbox_retention"
        );

        // A backfill can still add deliveries to the weeks that it holds.
        let weeks = Vec::from_iter(weeks.iter().copied().filter(|week| !pins.hold_whole(*week)));
        let Some(until) = weeks.iter().map(|week| week.ends_at).max() else { return Ok(None) };
        let cursors = session.fetch_one(&READ_CURSORS, &[]).await?;
        let events = PartitionRange { starts_at: cursors.try_get(0)?, ends_at: until };
        let attempts = PartitionRange { starts_at: cursors.try_get(1)?, ends_at: ended_since };

        let mut stages = VecDeque::new();
        if events.starts_at < events.ends_at {
            for week in weeks.into_iter().filter(|week| week.overlaps(events) && pins.hold_deliveries(*week)) {
                let starts_at = week.starts_at.max(events.starts_at);
                stages.push_back(Stage::ListDeliveries(PartitionRange { starts_at, ..week }));
            }
            stages.push_back(Stage::ListLetters { after: Uuid::nil(), expiring: events });
            stages.push_back(Stage::ReadEvents(events));
        }
        stages.push_back(Stage::ReviewKept { after: Uuid::nil() });
        if attempts.starts_at < attempts.ends_at {
            stages.push_back(Stage::FindFailing { after: Uuid::nil() });
            stages.push_back(Stage::ReadAttempts(attempts));
        }
        Ok(Some(Self { stages, failing: BTreeSet::new(), until, ended_since }))
    }

    pub(crate) fn is_done(&self) -> bool {
        self.stages.is_empty()
    }

    /// Handles the next page of about `size` rows. After an error, the next call repeats it.
    pub(crate) async fn step(&mut self, session: &mut Session, size: i64) -> Result<(), DatabaseError> {
        let Some(&stage) = self.stages.front() else { return Ok(()) };

        let transaction = session.transaction().await?;
        transaction.run_batch(Plan::Indexed.settings()).await?;
        disable_jit(&transaction).await?;
        let rest = self.run_page(&transaction, stage, size).await?;
        transaction.commit().await?;

        self.stages.pop_front();
        if let Some(rest) = rest {
            self.stages.push_front(rest);
        }
        Ok(())
    }

    /// Whether the summaries have failed in every run for `wait`, or an earlier run has given up the same weeks.
    pub(crate) async fn may_give_up(&self, session: &Session, wait: Duration) -> Result<bool, DatabaseError> {
        statement!(
            FIND_LASTING_FAILURE = "
            SELECT FROM outbox_retention
             WHERE has_summary_failed AND failed_at <= now() - $1 * interval '1 second' OR unsummarized_until >= $2"
        );
        let found = session.fetch_optional(&FIND_LASTING_FAILURE, &[&wait.as_secs_f64(), &self.until]).await?;
        Ok(found.is_some())
    }

    /// Records that the summaries are incomplete. It changes only the row of the lease, and so needs no free space.
    pub(crate) async fn give_up(&self, session: &Session) -> Result<(), DatabaseError> {
        statement!(
            RECORD_MISSING_SUMMARIES = "
            UPDATE outbox_retention
               SET unsummarized_until = greatest(unsummarized_until, $1),
                   events_read_until = greatest(events_read_until, $1),
                   attempts_read_until = greatest(attempts_read_until, $1)"
        );
        session.run(&RECORD_MISSING_SUMMARIES, &[&self.until]).await.map(drop)
    }

    /// Returns what remains of the stage.
    async fn run_page(
        &mut self,
        transaction: &Transaction<'_>,
        stage: Stage,
        size: i64,
    ) -> Result<Option<Stage>, DatabaseError> {
        match stage {
            Stage::ListDeliveries(events) => {
                let page = first_page(transaction, EVENTS_BY_TIME, events, size).await?;
                subjects::list_deliveries(transaction, page, self.ended_since).await?;
                Ok(rest_after(page, events).map(Stage::ListDeliveries))
            }
            Stage::ListLetters { after, expiring } => {
                let Some(last) = pins::last_letter(transaction, after, size).await? else { return Ok(None) };
                subjects::list_letters(transaction, (after, last), expiring).await?;
                Ok(Some(Stage::ListLetters { after: last, expiring }))
            }
            Stage::ReadEvents(events) => Ok(read_events(transaction, events, size).await?.map(Stage::ReadEvents)),
            Stage::ReviewKept { after } => {
                let last = subjects::review_kept(transaction, after, size, self.ended_since).await?;
                Ok(last.map(|after| Stage::ReviewKept { after }))
            }
            Stage::FindFailing { after } => {
                let Some(last) = pins::last_letter(transaction, after, size).await? else { return Ok(None) };
                self.failing.extend(successes::failing_sources(transaction, (after, last), self.ended_since).await?);
                Ok(Some(Stage::FindFailing { after: last }))
            }
            Stage::ReadAttempts(attempts) => {
                Ok(read_attempts(transaction, attempts, size, &self.failing).await?.map(Stage::ReadAttempts))
            }
        }
    }
}

/// Reads a page of events, or skips them all if none is kept. Returns the rest.
async fn read_events(
    transaction: &Transaction<'_>,
    events: PartitionRange,
    size: i64,
) -> Result<Option<PartitionRange>, DatabaseError> {
    statement!(SAVE_EVENT_CURSOR = "UPDATE outbox_retention SET events_read_until = $1");

    let mut page = events;
    if subjects::are_needed(transaction).await? {
        page = first_page(transaction, EVENTS_BY_TIME, events, size).await?;
        subjects::save_expiring(transaction, page).await?;
    }
    transaction.run(&SAVE_EVENT_CURSOR, &[&page.ends_at]).await?;
    Ok(rest_after(page, events))
}

/// Reads a page of attempts, or skips them all if no source is failing. Returns the rest.
async fn read_attempts(
    transaction: &Transaction<'_>,
    attempts: PartitionRange,
    size: i64,
    failing: &BTreeSet<FailingSource>,
) -> Result<Option<PartitionRange>, DatabaseError> {
    statement!(SAVE_ATTEMPT_CURSOR = "UPDATE outbox_retention SET attempts_read_until = $1");

    let mut page = attempts;
    if !failing.is_empty() {
        page = first_page(transaction, ATTEMPTS_BY_TIME, attempts, size).await?;
        successes::save(transaction, page, failing).await?;
    }
    transaction.run(&SAVE_ATTEMPT_CURSOR, &[&page.ends_at]).await?;
    Ok(rest_after(page, attempts))
}

/// A table, with the condition that selects its index by time.
const EVENTS_BY_TIME: &str = "outbox_events WHERE position_in_call >= 0";
const ATTEMPTS_BY_TIME: &str = "outbox_attempts WHERE duration_ms >= 0";

/// The start of `range` that has about `size` rows. Rows with the same time share a page.
async fn first_page(
    transaction: &Transaction<'_>,
    rows: &str,
    range: PartitionRange,
    size: i64,
) -> Result<PartitionRange, DatabaseError> {
    let row = transaction.fetch_one(&find_page_end(rows), &[&range.starts_at, &range.ends_at, &size]).await?;
    Ok(PartitionRange { ends_at: row.try_get(0)?, ..range })
}

statement! {
    fn find_page_end(rows: &str) = "
        SELECT coalesce((SELECT created_at FROM {rows} AND created_at > $1 AND created_at < $2
                          ORDER BY created_at OFFSET $3 LIMIT 1), $2)",
        rows;
    shapes = [EVENTS_BY_TIME, ATTEMPTS_BY_TIME].map(find_page_end);
}

fn rest_after(page: PartitionRange, range: PartitionRange) -> Option<PartitionRange> {
    (page.ends_at < range.ends_at).then_some(PartitionRange { starts_at: page.ends_at, ..range })
}
