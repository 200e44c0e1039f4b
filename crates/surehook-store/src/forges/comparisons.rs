//! The table `forge_comparisons`: schedules the comparison of each connection's pull requests, and records its outcome.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::remote::{PollError, RemoteProblem};
use surehook_core::model::forges::schedule::{Schedule, Streak};
use surehook_core::model::message::Message;
use surehook_forge::Profile;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::pull_reads;

/// A comparison whose server has died is due again after this time.
const CLAIM_DURATION: Duration = Duration::from_secs(60);

/// A comparison that has started. The fields are columns of `forge_comparisons`.
pub struct ComparisonRun {
    pub connection_id: Uuid,
    pub tracked_since: Timestamp,
    pub selections: BTreeMap<Uuid, Timestamp>,
    pub baseline_at: Option<Timestamp>,
    pub listed_until: Option<Timestamp>,
    pub is_draining: bool,
    pub swept_at: Timestamp,
    pub swept_id: i64,
    pub started_at: Timestamp,
}

/// A repository that a connection follows.
pub struct ComparedRepository {
    pub upstream_id: i64,
    pub repository_id: Uuid,
    pub name: String,
    pub created_at: Timestamp,
    /// The endpoints that select its events of the requested type.
    pub endpoint_ids: Vec<Uuid>,
}

/// Makes all comparisons due. On GitHub, the recovery gets a moment to find the missing webhooks first.
pub async fn request_all(client: &impl Sql) -> Result<(), DatabaseError> {
    statement!(
        REQUEST_COMPARISONS = "
        UPDATE forge_comparisons AS c SET next_run_at = now() + interval '3 seconds' * (f.kind = ANY($1))::integer
          FROM forges AS f WHERE f.connection_id = c.connection_id"
    );
    client.run(&REQUEST_COMPARISONS, &[&Profile::kinds_with(|profile| profile.redelivers_hooks)]).await.map(drop)
}

/// Starts the comparisons that are due, except for the connections in `running`.
pub async fn start_due(client: &impl Sql, running: &[Uuid]) -> Result<Vec<ComparisonRun>, DatabaseError> {
    statement!(
        INSERT_MISSING_COMPARISONS = "
        INSERT INTO forge_comparisons (connection_id, tracked_since)
        SELECT connection_id, created_at FROM forges AS f
         WHERE NOT EXISTS (SELECT FROM forge_comparisons AS c WHERE c.connection_id = f.connection_id)
         ORDER BY connection_id
            ON CONFLICT DO NOTHING"
    );
    client.run(&INSERT_MISSING_COMPARISONS, &[]).await?;
    statement!(START_DUE = include_str!("sql/comparisons_start_due.sql"));
    let read = |row: &Row| {
        Ok(read_row!(row => ComparisonRun {
            connection_id, tracked_since, baseline_at, listed_until, is_draining, swept_at, swept_id, started_at;
            selections: serde_json::from_str(row.try_get("selections")?).unwrap_or_default(),
        }))
    };
    client.fetch_all(&START_DUE, &[&running, &CLAIM_DURATION.as_secs_f64()]).await?.iter().map(read).collect()
}

/// The followed repositories of a connection, with the endpoints that select `event_type`.
pub async fn repositories(
    client: &impl Sql,
    connection_id: Uuid,
    event_type: &str,
) -> Result<Vec<ComparedRepository>, DatabaseError> {
    statement!(
        LIST_COMPARED_REPOSITORIES = "
        SELECT m.upstream_id, repository_id, r.name, r.created_at,
               ARRAY(SELECT e.endpoint_id FROM outbox_matching_endpoints($2, repository_id::text, r.name) AS e)
                     AS endpoint_ids
          FROM remotes AS m
          JOIN repositories AS r USING (repository_id)
         WHERE r.state IN ('active', 'unavailable', 'held') AND m.connection_id = $1 AND m.stopped IS NULL
         ORDER BY m.upstream_id"
    );
    let read = |row: &Row| {
        Ok(read_row!(row => ComparedRepository { upstream_id, repository_id, name, created_at, endpoint_ids }))
    };
    client.fetch_all(&LIST_COMPARED_REPOSITORIES, &[&connection_id, &event_type]).await?.iter().map(read).collect()
}

/// Stores since when each endpoint selects pull requests. Without any, the next one starts with a new baseline.
pub async fn save_selections(
    client: &impl Sql,
    connection_id: Uuid,
    selections: &BTreeMap<Uuid, Timestamp>,
) -> Result<(), DatabaseError> {
    statement!(
        SAVE_SELECTIONS = "
        UPDATE forge_comparisons
           SET selections = $2::text::jsonb,
               baseline_at = CASE WHEN $3 THEN baseline_at END, listed_until = CASE WHEN $3 THEN listed_until END
         WHERE connection_id = $1"
    );
    let json = serde_json::json!(selections).to_string();
    client.run(&SAVE_SELECTIONS, &[&connection_id, &json, &!selections.is_empty()]).await.map(drop)
}

/// Records that all changes before `listed_until` have been compared, or await their reads.
pub async fn advance(client: &impl Sql, run: &ComparisonRun, listed_until: Timestamp) -> Result<(), DatabaseError> {
    statement!(
        ADVANCE_COMPARISON = "
        UPDATE forge_comparisons SET baseline_at = coalesce(baseline_at, $2), listed_until = $3
         WHERE connection_id = $1"
    );
    client.run(&ADVANCE_COMPARISON, &[&run.connection_id, &run.started_at, &listed_until]).await.map(drop)
}

/// Records the turn of a repository in the sweep of open pull requests.
pub async fn advance_sweep(
    client: &impl Sql,
    connection_id: Uuid,
    swept_id: i64,
    swept_at: Timestamp,
) -> Result<(), DatabaseError> {
    statement!(ADVANCE_SWEEP = "UPDATE forge_comparisons SET swept_id = $2, swept_at = $3 WHERE connection_id = $1");
    client.run(&ADVANCE_SWEEP, &[&connection_id, &swept_id, &swept_at]).await.map(drop)
}

/// Schedules the next comparison, and keeps any failure.
pub async fn postpone(
    client: &impl Sql,
    connection_id: Uuid,
    wait: Duration,
    is_draining: bool,
) -> Result<(), DatabaseError> {
    statement!(
        POSTPONE_COMPARISON = "
        UPDATE forge_comparisons SET next_run_at = now() + make_interval(secs => $2), is_draining = $3
         WHERE connection_id = $1"
    );
    client.run(&POSTPONE_COMPARISON, &[&connection_id, &wait.as_secs_f64(), &is_draining]).await.map(drop)
}

/// Records a failure, and returns whether it is the first in a row.
///
/// It persists once it has lasted, and the repositories were listed meanwhile. A failure of the whole forge or token
/// thus has only the listing's alert.
pub async fn record_failure(
    client: &impl Sql,
    connection_id: Uuid,
    error: &PollError,
    schedule: Schedule,
) -> Result<bool, DatabaseError> {
    statement!(
        RECORD_FAILURE = "
        UPDATE forge_comparisons AS c
           SET last_error = $2, last_error_cause = $3,
               failing_since = CASE WHEN f.failures = 0 THEN coalesce(c.failing_since, now()) ELSE now() END
          FROM forges AS f
         WHERE c.connection_id = $1 AND f.connection_id = $1
        RETURNING c.failing_since = now() AND f.failures = 0 AS is_first,
                  c.failing_since < f.last_success_at AND f.failures = 0 AS is_listed_since,
                  extract(epoch FROM now() - c.failing_since)::float8 AS failing_s"
    );
    let cause = error.cause().to_string();
    let Some(row) = client.fetch_optional(&RECORD_FAILURE, &[&connection_id, &error.to_string(), &cause]).await? else {
        return Ok(false);
    };
    let is_first: bool = row.try_get("is_first")?;
    let streak = Streak {
        duration: Duration::try_from_secs_f64(row.try_get("failing_s")?).unwrap_or_default(),
        is_rejected_again: !is_first && error.problem == RemoteProblem::Rejected,
    };
    if schedule.has_lasted(streak) && row.try_get::<_, bool>("is_listed_since")? {
        statement!(
            MARK_FAILURE_PERSISTENT = "
            UPDATE forge_comparisons SET failure_persists = true WHERE connection_id = $1 AND last_error IS NOT NULL"
        );
        client.run(&MARK_FAILURE_PERSISTENT, &[&connection_id]).await?;
    }
    Ok(is_first)
}

pub async fn forget_failure(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        FORGET_FAILURE = "
        UPDATE forge_comparisons SET failing_since = NULL, failure_persists = false, last_error = NULL
         WHERE connection_id = $1 AND failing_since IS NOT NULL"
    );
    client.run(&FORGET_FAILURE, &[&connection_id]).await.map(drop)
}

/// Makes the comparison of a changed connection due, and forgets its failures.
pub(super) async fn restart(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    forget_failure(client, connection_id).await?;
    postpone(client, connection_id, Duration::ZERO, false).await?;
    pull_reads::retry_failed(client, connection_id).await
}

/// The error of each connection whose comparisons keep failing.
pub async fn failures(client: &impl Sql) -> Result<BTreeMap<Uuid, Message>, DatabaseError> {
    statement!(
        LIST_FAILURES = "
        SELECT connection_id, c.last_error, c.last_error_cause
          FROM forge_comparisons AS c JOIN forges AS f USING (connection_id)
         WHERE c.failure_persists AND NOT f.paused"
    );
    let read = |row: &tokio_postgres::Row| {
        let cause = Cause::parse(row.try_get("last_error_cause")?);
        let error = Message::from(row.try_get::<_, String>("last_error")?).because(cause);
        Ok((row.try_get("connection_id")?, error))
    };
    client.fetch_all(&LIST_FAILURES, &[]).await?.iter().map(read).collect()
}
