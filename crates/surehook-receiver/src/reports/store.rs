//! SQL for `inbox_reports`. A report is outstanding while its build's state differs from the reported one.

use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};
use uuid::Uuid;

/// A state of a build that is to be sent.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) build_id: i64,
    pub(super) repository: String,
    pub(super) commit: String,
    /// As in `inbox_builds`.
    pub(super) state: String,
    pub(super) exit_code: Option<i32>,
    pub(super) exit_signal: Option<i32>,
    pub(super) note: Option<String>,
    pub(super) log_key: Uuid,
    pub(super) failures: i32,
}

/// How far a build has been reported.
#[derive(Clone, Debug, Serialize)]
pub struct ReportProgress {
    /// `sent`, `pending`, `failing` or `abandoned`.
    pub state: String,
    /// Consecutive failed requests.
    pub(crate) failures: i32,
    pub(crate) failing_since: Option<Timestamp>,
    pub error: Option<String>,
}

/// Marks a build for reporting, unless it has no repository or is a deletion. If its result was already reported or
/// abandoned, it is sent again.
pub(crate) async fn request(database: &Database, build_id: i64) -> Result<(), DatabaseError> {
    statement!(
        REQUEST_REPORT = "
        INSERT INTO inbox_reports AS r (build_id)
        SELECT build_id FROM inbox_builds WHERE build_id = $1 AND repository IS NOT NULL AND after_sha ~ '[^0]'
        ON CONFLICT (build_id) DO UPDATE
           SET due_at = now(), reported_state = 'running', failures = 0, failing_since = NULL, error = NULL
         WHERE r.due_at IS NULL"
    );
    database.session().await?.run(&REQUEST_REPORT, &[&build_id]).await.map(drop)
}

/// Ends the backoff of this receiver's reports.
pub(super) async fn retry_now(database: &Database, receiver_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        END_BACKOFF = "
        UPDATE inbox_reports AS r SET due_at = now() FROM inbox_builds AS b
         WHERE b.build_id = r.build_id AND r.due_at > now() AND coalesce(b.receiver_id, $1) = $1"
    );
    database.session().await?.run(&END_BACKOFF, &[&receiver_id]).await.map(drop)
}

/// Leases the report that has been due the longest.
pub(super) async fn claim(
    database: &Database,
    receiver_id: Uuid,
    lease: Duration,
) -> Result<Option<Report>, DatabaseError> {
    statement!(CLAIM_REPORT = include_str!("sql/store_claim.sql"));
    let Some(row) =
        database.session().await?.fetch_optional(&CLAIM_REPORT, &[&receiver_id, &lease.as_secs_f64()]).await?
    else {
        return Ok(None);
    };
    Ok(Some(read_row!(row => Report {
        build_id, repository, commit, state, exit_code, exit_signal, note, log_key, failures
    })))
}

pub(super) async fn record_success(database: &Database, report: &Report) -> Result<(), DatabaseError> {
    statement!(
        RECORD_SUCCESS = "
        UPDATE inbox_reports
           SET reported_state = $2, failures = 0, failing_since = NULL, error = NULL,
               due_at = CASE WHEN $2 IN ('queued', 'running') THEN now() END
         WHERE build_id = $1"
    );
    database.session().await?.run(&RECORD_SUCCESS, &[&report.build_id, &report.state]).await.map(drop)
}

/// Schedules the next attempt, or abandons a report that has failed for `abandon_after`.
pub(super) async fn record_failure(
    database: &Database,
    build_id: i64,
    error: &str,
    delay: Duration,
    abandon_after: Duration,
) -> Result<(), DatabaseError> {
    statement!(
        RECORD_FAILURE = "
        UPDATE inbox_reports
           SET failures = failures + 1, failing_since = coalesce(failing_since, now()), error = $2,
               due_at = CASE WHEN failing_since <= now() - make_interval(secs => $4) THEN NULL
                             ELSE now() + make_interval(secs => $3) END
         WHERE build_id = $1"
    );
    let delay_s = delay.as_secs_f64();
    let abandon_after_s = abandon_after.as_secs_f64();
    database.session().await?.run(&RECORD_FAILURE, &[&build_id, &error, &delay_s, &abandon_after_s]).await.map(drop)
}

/// The key to the log of a build that this receiver has started.
pub(super) async fn log_key(
    database: &Database,
    receiver_id: Uuid,
    build_id: i64,
) -> Result<Option<Uuid>, DatabaseError> {
    statement!(
        FIND_LOG_KEY = "
        SELECT log_key FROM inbox_reports JOIN inbox_builds USING (build_id)
         WHERE build_id = $1 AND receiver_id = $2"
    );
    Ok(database.session().await?.fetch_optional(&FIND_LOG_KEY, &[&build_id, &receiver_id]).await?.map(|row| row.get(0)))
}

/// The progress of those builds that are reported.
pub async fn progress(database: &Database, build_ids: &[i64]) -> Result<HashMap<i64, ReportProgress>, DatabaseError> {
    statement!(
        READ_PROGRESS = "
        SELECT build_id, failures, failing_since, error,
               CASE WHEN reported_state = b.state THEN 'sent' WHEN due_at IS NULL THEN 'abandoned'
                    WHEN failures > 0 THEN 'failing' ELSE 'pending' END AS state
          FROM inbox_reports JOIN inbox_builds AS b USING (build_id) WHERE build_id = ANY($1)"
    );
    let mut progress = HashMap::new();
    for row in database.session().await?.fetch_all(&READ_PROGRESS, &[&build_ids]).await? {
        let report = read_row!(row => ReportProgress { state, failures, failing_since, error });
        progress.insert(row.try_get("build_id")?, report);
    }
    Ok(progress)
}
