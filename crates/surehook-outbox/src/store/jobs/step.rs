//! Runs one step of the next due job.
//!
//! A step makes no HTTP request, so the lock on the job's row is enough, and no lease is needed. It locks the job, then
//! lanes, then dead letters. Workers use the same order, which prevents deadlocks.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use surehook_runtime::crash::point;
use surehook_runtime::error::error_chain;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Session, Transaction, statement};
use uuid::Uuid;

use super::{
    CHANGE_JOB, COLUMNS, Job, JobGroup, JobKind, JobState, PURGE_COLUMNS, backfill_step, from_row, purges, replay_step,
};
use crate::model::pace;
use crate::store::endpoints::cancellation;
use crate::store::operate::SubjectOf;
use crate::store::publishing::routing::{Router, is_unreadable};

/// The result of [`step`].
#[derive(Clone, Debug)]
pub enum Stepped {
    /// No job was due, other processes are running all due jobs, or the due purge has to wait.
    Nothing {
        /// When the next running replay or backfill is due, if there is one.
        due_in: Option<Duration>,
    },
    /// A step was committed.
    Did {
        /// The job.
        job_id: Uuid,
        /// The job's type.
        kind: JobKind,
        /// The number of deliveries enqueued, including live events that had waited for the job.
        done: i64,
        /// The number of skipped items.
        skipped: i64,
        /// Whether the job has ended.
        ended: bool,
    },
    /// A step failed and was rolled back. It is retried later, up to a limit.
    Failed {
        /// The job.
        job_id: Uuid,
        /// The error and its causes.
        error: String,
        /// Whether the retry limit was reached.
        given_up: bool,
    },
}

/// The work done in one step.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) done: i64,
    /// Deliveries of live events, which count toward neither the rate nor the job's items.
    pub(super) taken_up: i64,
    pub(super) skipped: BTreeMap<&'static str, i64>,
    /// The final state, if the job ends.
    pub(super) ends: Option<JobState>,
    /// The job is waiting for another transaction, or for a master key.
    pub(super) waits: bool,
    /// The job examines its items again, so the counts of skipped ones start over.
    pub(super) restarts: bool,
    /// The removed endpoint for whose pending deliveries a purge may be waiting.
    pub(super) removed_endpoint_id: Option<Uuid>,
}

/// A waiting job polls at a twentieth of its age, within these bounds. Each poll leaves a dead row version that cannot
/// be vacuumed while the other transaction is open.
const POLL_INTERVAL: [SignedDuration; 2] = [SignedDuration::from_millis(50), SignedDuration::from_secs(1)];

/// Consecutive failures before a job fails. The delays between them total about four minutes.
const FAILURES_MAX: i32 = 9;

/// Whether this process can run job `j`. `$1` can name a single job. A backfill of a routed endpoint needs a router
/// (`$2`). `$3` admits only backfills. `{KIND}` is the job's kind.
const IS_RUNNABLE: &str = "
    j.state = 'running' AND ($1::uuid IS NULL OR j.job_id = $1) AND (NOT $3 OR {KIND} = 'backfill')
    AND ($2 OR {KIND} <> 'backfill'
         OR NOT EXISTS (SELECT FROM endpoints AS p WHERE p.endpoint_id = j.endpoint_id AND p.routing IS NOT NULL))";

/// Runs one step of the most overdue job, or of the job `only`. Replays and backfills go before purges. A step is atomic:
/// after an error it was either committed whole or not at all. May be repeated, also concurrently. The backfill of a
/// [routed](crate::model::routing) endpoint needs a router.
pub async fn step(
    database: &Database,
    only: Option<Uuid>,
    subject_of: SubjectOf,
    worked_by: &str,
    router: Option<&dyn Router>,
) -> Result<Stepped, DatabaseError> {
    let among = |group| step_among(database, only, group, JobDuties::All, subject_of, worked_by, router);
    let sending = among(JobGroup::Sending).await?;
    if !matches!(sending, Stepped::Nothing { .. }) {
        return Ok(sending);
    }
    Ok(match among(JobGroup::Purges).await? {
        Stepped::Nothing { .. } => sending,
        purge => purge,
    })
}

/// The jobs that a process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobDuties {
    /// Backfills, replays and purges.
    All,
    /// Only backfills, for which an endpoint's new events wait.
    Backfills,
}

/// Like [`step`], but for one group. It leaves the jobs outside `duties` to other processes.
pub(crate) async fn step_among(
    database: &Database,
    only: Option<Uuid>,
    group: JobGroup,
    duties: JobDuties,
    subject_of: SubjectOf,
    worked_by: &str,
    router: Option<&dyn Router>,
) -> Result<Stepped, DatabaseError> {
    let only_backfills = duties == JobDuties::Backfills;
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;

    // Locks the most overdue job. Concurrent callers skip it.
    const LOCK_DUE: &str = "
        SELECT {COLUMNS}, clock_timestamp() AS now FROM {TABLE} AS j
         WHERE {IS_RUNNABLE} AND j.next_at <= statement_timestamp()
         ORDER BY j.next_at LIMIT 1 FOR UPDATE OF j SKIP LOCKED";
    statement!(LOCK_DUE_JOB = LOCK_DUE, COLUMNS, TABLE = "outbox_jobs", IS_RUNNABLE, KIND = "j.kind");
    statement!(
        LOCK_DUE_PURGE = LOCK_DUE,
        COLUMNS = PURGE_COLUMNS,
        TABLE = "outbox_purges",
        IS_RUNNABLE,
        KIND = "'purge'"
    );
    let lock_due = match group {
        JobGroup::Sending => &LOCK_DUE_JOB,
        JobGroup::Purges => &LOCK_DUE_PURGE,
    };
    let Some(row) = transaction.fetch_optional(lock_due, &[&only, &router.is_some(), &only_backfills]).await? else {
        // Only a rate needs the exact time. A purge that waits is found by the next poll.
        if group == JobGroup::Purges {
            return Ok(Stepped::Nothing { due_in: None });
        }
        statement!(
            READ_TIME_UNTIL_DUE = "
            SELECT (extract(epoch FROM min(next_at) - clock_timestamp()) * 1000)::bigint FROM outbox_jobs AS j
             WHERE {IS_RUNNABLE}",
            IS_RUNNABLE,
            KIND = "j.kind"
        );
        let due = transaction.fetch_one(&READ_TIME_UNTIL_DUE, &[&only, &router.is_some(), &only_backfills]).await?;
        let due_ms: Option<i64> = due.try_get(0)?;
        return Ok(Stepped::Nothing {
            due_in: due_ms.map(|due_ms| Duration::from_millis(u64::try_from(due_ms).unwrap_or(0))),
        });
    };

    let job: Job = from_row(&row)?;
    let now: Timestamp = row.try_get("now")?;
    match work(&transaction, &job, now, subject_of, worked_by, router).await {
        Ok(progress) => {
            transaction.commit().await?;

            if job.kind == JobKind::Purge && progress.waits {
                // The removal has skipped the lanes that were locked, and the next sweep may be a minute away.
                if progress.removed_endpoint_id.is_some() {
                    cancellation::cancel_removed(&session, progress.removed_endpoint_id).await?;
                }
                return Ok(Stepped::Nothing { due_in: None });
            }

            let done = progress.done + progress.taken_up;
            if job.kind == JobKind::Replay && done > 0 {
                point("replay.committed");
            }
            Ok(Stepped::Did {
                job_id: job.job_id,
                kind: job.kind,
                done,
                skipped: progress.skipped.values().sum(),
                ended: progress.ends.is_some(),
            })
        }
        Err(error) => {
            transaction.rollback().await?;
            let error = error_chain(&error);
            let given_up = record_failure(&session, job.job_id, &error).await?;
            Ok(Stepped::Failed { job_id: job.job_id, error, given_up })
        }
    }
}

async fn work(
    transaction: &Transaction<'_>,
    job: &Job,
    now: Timestamp,
    subject_of: SubjectOf,
    worked_by: &str,
    router: Option<&dyn Router>,
) -> Result<Progress, DatabaseError> {
    let progress = match job.kind {
        JobKind::Replay => replay_step::work(transaction, job, subject_of).await?,
        JobKind::Backfill if is_unreadable(transaction, job.endpoint_id).await? => {
            Progress { waits: true, ..Progress::default() }
        }
        JobKind::Backfill => backfill_step::work(transaction, job, router).await?,
        // A purge has its own counters and no rate, so it records its progress itself.
        JobKind::Purge => return purges::work(transaction, job.job_id, worked_by).await,
    };

    let mut skipped = if progress.restarts { BTreeMap::new() } else { job.skipped.clone() };
    for (reason, items) in &progress.skipped {
        *skipped.entry((*reason).to_owned()).or_default() += items;
    }
    // Items may have been added since the job was created.
    let seen = job.items_done + progress.done + skipped.values().sum::<i64>();
    let skipped = serde_json::to_string(&skipped)
        .unwrap_or_else(|error| unreachable!("a map of text to numbers is always JSON: {error}"));

    let next_at = if progress.waits {
        now + (now.duration_since(job.created_at) / 20).clamp(POLL_INTERVAL[0], POLL_INTERVAL[1])
    } else if job.kind == JobKind::Replay {
        // One step may already queue a second's worth, so no unused capacity carries over.
        pace::next(now, now, progress.done, job.rate)
    } else {
        pace::next(job.next_at, now, progress.done, job.rate)
    };
    statement!(
        RECORD_PROGRESS = "
        UPDATE outbox_jobs
           SET items_done = items_done + $2, items_total = greatest(items_total, $7), skipped = $3::text::jsonb,
               next_at = $4, failures = 0, last_error = NULL, worked_by = $5,
               state = coalesce($6, state), ended_at = CASE WHEN $6 IS NOT NULL THEN clock_timestamp() END,
               updated_at = clock_timestamp()
         WHERE job_id = $1"
    );
    transaction
        .run(
            &RECORD_PROGRESS,
            &[&job.job_id, &progress.done, &skipped, &next_at, &worked_by, &progress.ends.map(JobState::as_str), &seen],
        )
        .await?;
    Ok(progress)
}

/// Records the error and schedules a retry after 1, 2, 4, … seconds. Returns whether the job has failed for good.
async fn record_failure(session: &Session, job_id: Uuid, error: &str) -> Result<bool, DatabaseError> {
    statement!(
        RECORD_FAILURE = CHANGE_JOB,
        STATES = "'running'",
        ASSIGNMENTS = "
            failures = failures + 1, last_error = $2,
            next_at = clock_timestamp() + 2 ^ failures * interval '1 second',
            state = CASE WHEN failures + 1 >= $3 THEN 'failed' ELSE state END,
            ended_at = CASE WHEN failures + 1 >= $3 THEN clock_timestamp() END"
    );
    let Some(row) = session.fetch_optional(&RECORD_FAILURE, &[&job_id, &error, &FAILURES_MAX]).await? else {
        return Ok(false);
    };
    Ok(row.try_get::<_, JobState>("state")? == JobState::Failed)
}
