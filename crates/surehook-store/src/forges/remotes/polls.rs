//! Schedules the polls of remotes, and records their outcomes and alerts.

use std::time::Duration;

use surehook_core::model::alerts::problem::{Cause, Member, Problem};
use surehook_core::model::forges::budget::Priority;
use surehook_core::model::forges::remote::{PollError, RemoteProblem};
use surehook_core::model::forges::schedule::{Jitter, Schedule, Streak, Work};
use surehook_core::telemetry::sections::RemoteGauges;
use surehook_runtime::{Database, DatabaseError, Fragment, RunStatement as _, Sql, fragment, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::waits::{self, HOST, PUSH_WAITS};
use super::{HOOKS_REJECTED_MAX, REMOTE_COLUMNS, Remote, from_row, poll_periods, resolve_alerts};
use crate::alerts;
use crate::forges;
use crate::forges::hints::{self, IS_HOOKED};
use crate::repositories::reason_codes;

/// When the poll of a remote is due. Signals cause at most one poll per second. Those of a connection may cause three,
/// because its budget limits them too. [`list_due`], [`find_due`] and [`until_due`] must agree on this rule.
/// Needs `remotes` joined with `repositories`, under any aliases.
const DUE_AT: &str = "least(next_poll_at, last_poll_at + CASE
    WHEN rate_limited THEN NULL
    WHEN signals > 0 AND failures = 0 AND connection_id IS NOT NULL THEN interval '300 milliseconds'
    WHEN signals > 0 OR (state = 'unavailable' AND failures = 0) THEN interval '1 second' END)";
/// Whether the server of the storage `$1` polls a remote. Needs the same tables.
const IS_POLLED: &str = "storage_id = $1 AND NOT paused";
/// The most working, and the most failing, remotes of one forge connection and priority that are listed at a time.
const LISTED_MAX: usize = 500;
/// A poll may have been for a push, so its first retries precede the sweep.
const URGENT_RETRIES_MAX: i32 = 3;

/// A remote that is due for a poll.
pub struct Due {
    pub repository_id: Uuid,
    /// Its previous poll failed.
    pub is_failing: bool,
    /// Empty if it does not count against a host's share.
    pub host: String,
    /// The forge connection whose budget pays for the poll.
    pub connection_id: Option<Uuid>,
    pub priority: Priority,
}

/// The due remotes of a storage, the most urgent first. This reads all remotes, so it must not run for each poll.
pub async fn list_due(client: &impl Sql, storage_id: Uuid) -> Result<Vec<Due>, DatabaseError> {
    statement!(
        LIST_DUE = include_str!("sql/polls_list_due.sql"),
        HOST,
        IS_HOOKED,
        URGENT_RETRIES_MAX,
        IS_POLLED,
        DUE_AT,
        LISTED_MAX
    );
    let rows = client.fetch_all(&LIST_DUE, &[&storage_id]).await?;
    let read = |row: &Row| {
        Ok(read_row!(row => Due {
            repository_id, is_failing, host, connection_id;
            priority: row.try_get::<_, &str>("priority")?.parse().unwrap_or(Priority::Sweep),
        }))
    };
    rows.iter().map(read).collect()
}

/// A listed remote, unless it is no longer due.
pub async fn find_due(client: &impl Sql, storage_id: Uuid, id: Uuid) -> Result<Option<Remote>, DatabaseError> {
    statement!(
        FIND_DUE = "
        SELECT {REMOTE_COLUMNS}
          FROM remotes AS m
          JOIN repositories AS r USING (repository_id)
         WHERE r.state IN ('active', 'unavailable', 'held')
           AND {IS_POLLED} AND {DUE_AT} <= now()
           AND repository_id = $2",
        REMOTE_COLUMNS,
        IS_POLLED,
        DUE_AT
    );
    client.fetch_optional(&FIND_DUE, &[&storage_id, &id]).await?.as_ref().map(from_row).transpose()
}

/// The time until the next poll of a storage is due, or `limit` if that is shorter. This reads all remotes.
///
/// The triggers of `remotes` and `repositories` send a notification when a write shortens it.
pub async fn until_due(client: &impl Sql, storage_id: Uuid, limit: Duration) -> Result<Duration, DatabaseError> {
    statement!(
        READ_TIME_UNTIL_DUE = "
        SELECT extract(epoch FROM least(min({DUE_AT}), now() + make_interval(secs => $2)) - now())::float8
          FROM remotes AS m
          JOIN repositories AS r USING (repository_id)
         WHERE r.state IN ('active', 'unavailable', 'held') AND {IS_POLLED}",
        DUE_AT,
        IS_POLLED
    );
    let seconds = client.fetch_value(&READ_TIME_UNTIL_DUE, &[&storage_id, &limit.as_secs_f64()]).await?;
    Ok(Duration::try_from_secs_f64(seconds).unwrap_or_default())
}

/// Records an inbound webhook, which makes a poll due.
pub async fn signal(client: &impl Sql, id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        RECORD_HOOK = "
        UPDATE remotes SET signals = signals + 1, last_hook_at = now(), hooks_rejected = 0, last_hook_error = NULL
         WHERE repository_id = $1"
    );
    client.run(&RECORD_HOOK, &[&id]).await.map(drop)
}

/// Makes a poll due.
pub async fn request(client: &impl Sql, id: Uuid) -> Result<(), DatabaseError> {
    statement!(REQUEST_POLL = "UPDATE remotes SET signals = signals + 1 WHERE repository_id = $1");
    client.run(&REQUEST_POLL, &[&id]).await.map(drop)
}

/// Counts a rejected inbound webhook. Anyone can send one, so nothing is written once the count has reached its limit.
pub async fn count_rejected_hook(client: &impl Sql, id: Uuid, reason: &str) -> Result<(), DatabaseError> {
    statement!(
        COUNT_REJECTED_HOOK = "
        UPDATE remotes SET hooks_rejected = hooks_rejected + 1, last_hook_error = $2
         WHERE repository_id = $1 AND hooks_rejected < $3"
    );
    client.run(&COUNT_REJECTED_HOOK, &[&id, &reason, &HOOKS_REJECTED_MAX]).await.map(drop)
}

/// Saves the description of the upstream refs that cannot be stored.
pub async fn save_set_aside(client: &impl Sql, id: Uuid, refs: Option<&str>) -> Result<(), DatabaseError> {
    statement!(
        SAVE_SET_ASIDE = "UPDATE remotes SET set_aside = $2 WHERE repository_id = $1 AND set_aside IS DISTINCT FROM $2"
    );
    client.run(&SAVE_SET_ASIDE, &[&id, &refs]).await.map(drop)
}

/// Makes deletions need confirmation until a poll succeeds.
pub async fn hold_deletions(database: &Database, id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        HOLD_DELETIONS = "UPDATE remotes SET deletions_held = true WHERE repository_id = $1 AND NOT deletions_held"
    );
    database.session().await?.run(&HOLD_DELETIONS, &[&id]).await.map(drop)
}

/// Records a poll that started from the state `polled`, and schedules the next one. Does nothing unless the
/// repository is in `storage_id`.
///
/// An alert opens once a failure has lasted. A forge connection has one alert for all its repositories instead, and a
/// first failure makes its listing due. A recovery retries the listing, and the other pushes that wait for the host.
///
/// The `outcome` of a success is how long some updates still wait for the forge's webhook. The mirror does not match
/// its upstream until then.
pub async fn record(
    database: &Database,
    storage_id: Uuid,
    polled: &Remote,
    outcome: Result<Option<Duration>, &PollError>,
    alert_after: Duration,
) -> Result<(), DatabaseError> {
    let error = outcome.err();
    let report_wait = outcome.unwrap_or_default();
    let id = polled.repository.repository_id;
    let schedule = Schedule::new(Work::Poll, polled.settings.interval_s, polled.failures).with_alert_after(alert_after);
    // The first byte of a version 4 UUID is random.
    let backoff =
        error.and_then(|error| schedule.after_failure(error, Jitter::from_random(Uuid::new_v4().as_bytes()[0])));
    let mut wait_s = backoff.or(report_wait).map(|wait| wait.as_secs_f64());
    let (problem, message) = error.map(|error| (error.problem.as_str(), error.to_string())).unzip();
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    if error.is_none() {
        poll_periods::record(&transaction, id).await?;
        if report_wait.is_none() && hints::clear(&transaction, id, polled.as_of).await? {
            wait_s = Some(0.0);
        }
    }
    let is_rate_limited = error.is_some_and(|error| error.is_rate_limited);
    let cause = error.map(PollError::cause).unwrap_or_default();
    let code = cause.to_string();
    let awaits_report = report_wait.is_some();
    statement!(RECORD_POLL = include_str!("sql/polls_record.sql"));
    let row = transaction
        .fetch_optional(
            &RECORD_POLL,
            &[&id, &polled.signals, &problem, &message, &wait_s, &is_rate_limited, &storage_id, &code, &awaits_report],
        )
        .await?;
    let Some(row) = row else { return Ok(()) };
    if let Some(error) = error {
        if let Some(code) = error.code {
            reason_codes::save(&transaction, id, code, &error.to_string()).await?;
        }
        if !row.try_get::<_, bool>("paused")? {
            let failing_for = Duration::try_from_secs_f64(row.try_get("failing_s")?).unwrap_or_default();
            handle_failure(&transaction, polled, error, schedule, failing_for).await?;
        }
    } else {
        resolve_alerts(&transaction, id, None).await?;
        if polled.failures > 0 {
            waits::retry_on_host_of(&transaction, id).await?;
        }
    }
    transaction.commit().await?;
    // Outside the transaction, because a connection is locked before its remotes.
    match (polled.connection_id, error) {
        (Some(connection_id), Some(_)) if polled.failures == 0 && !is_rate_limited && cause != Cause::NoSpace => {
            forges::signal(&session, connection_id).await
        }
        (Some(connection_id), None) if polled.failures > 0 => {
            forges::listings::retry_failed(&session, connection_id).await
        }
        _ => Ok(()),
    }
}

/// Limits the backoff of a failed poll, and opens its alert if the failures have lasted.
async fn handle_failure(
    transaction: &impl Sql,
    polled: &Remote,
    error: &PollError,
    schedule: Schedule,
    failing_for: Duration,
) -> Result<(), DatabaseError> {
    let id = polled.repository.repository_id;
    let name = &polled.repository.name;
    let is_repeated = polled.last_error.as_ref().is_some_and(|last| last.problem == error.problem);
    let are_refs_missing = error.problem == RemoteProblem::RefsMissing;
    let streak =
        Streak { duration: failing_for, is_rejected_again: is_repeated && error.problem == RemoteProblem::Rejected };
    let push_wait = if are_refs_missing { None } else { waits::record_failure(transaction, id).await? };
    if !are_refs_missing && !error.is_rate_limited {
        statement!(
            LIMIT_BACKOFF = "
            UPDATE remotes SET next_poll_at = least(next_poll_at, now() + make_interval(secs => $2))
             WHERE repository_id = $1"
        );
        transaction.run(&LIMIT_BACKOFF, &[&id, &schedule.backoff_limit(streak, push_wait).as_secs_f64()]).await?;
    }
    let has_lasted = schedule.has_lasted(streak) || (are_refs_missing && is_repeated);
    if !has_lasted {
        return Ok(());
    }
    if polled.connection_id.is_some() && !are_refs_missing {
        statement!(MARK_FAILURE_PERSISTENT = "UPDATE remotes SET failure_persists = true WHERE repository_id = $1");
        transaction.run(&MARK_FAILURE_PERSISTENT, &[&id]).await?;
    } else {
        let details =
            if push_wait.is_some() { format!("{name}: {PUSH_WAITS}: {error}") } else { format!("{name}: {error}") };
        let problem = Problem::new(error.problem.kind(), id, name, details);
        alerts::raise(transaction, &problem.with_cause(error.cause())).await?;
    }
    resolve_alerts(transaction, id, Some(error.problem)).await
}

/// A subquery of the remotes, with the time at which the poll of each became late.
const LATE_SINCE: Fragment = fragment!(include_str!("sql/polls_late_since.sql"));

pub async fn gauges(client: &impl Sql) -> Result<RemoteGauges, DatabaseError> {
    statement!(
        READ_GAUGES = "
        SELECT count(*) AS followed,
               count(*) FILTER (WHERE paused) AS paused,
               count(*) FILTER (WHERE failures > 0 AND NOT paused) AS failing,
               greatest(extract(epoch FROM now() - min(late_since)), 0)::bigint AS lag_s
          FROM ({LATE_SINCE}) AS polled",
        LATE_SINCE
    );
    let row = client.fetch_one(&READ_GAUGES, &[]).await?;
    Ok(read_row!(row => RemoteGauges { followed, paused, failing, lag_s }))
}

/// The repositories whose poll is overdue, by name.
pub async fn overdue(client: &impl Sql) -> Result<Vec<Member>, DatabaseError> {
    statement! {
        fn list_overdue() = "
            SELECT repository_id, name FROM ({LATE_SINCE}) AS polled
             WHERE late_since < now() - interval '{LATE_MAX_S} seconds' ORDER BY name",
            LATE_SINCE, LATE_MAX_S = Work::Poll.rules().overdue_after.as_secs();
        shapes = [list_overdue()];
    }
    let read = |row: &Row| Ok(Member::new(row.try_get::<_, Uuid>(0)?, row.try_get::<_, String>(1)?));
    client.fetch_all(&list_overdue(), &[]).await?.iter().map(read).collect()
}
