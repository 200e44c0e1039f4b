//! The table `forge_pull_reads`: the reads that a connection's comparisons have yet to make, each with its own backoff.
//!
//! A read is of one pull request, or of a repository's list of them. Adding one that already waits keeps its due time.

use std::time::Duration;

use jiff::Timestamp;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::remote::{PollError, RemoteProblem};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::pull_requests::PullKey;

/// A read that is due.
pub struct PullRead {
    /// Its number is 0 for a list.
    pub key: PullKey,
    /// By the forge's clock: the last known change of a pull request, or the oldest change to list. A list without one
    /// is of the open pull requests.
    pub changed_at: Option<Timestamp>,
    /// It belongs to the first record of the open pull requests.
    pub is_baseline: bool,
    /// The consecutive failed attempts.
    pub failures: i32,
    /// The new head that an earlier attempt has seen.
    pub seen_head: Option<String>,
}

/// A pull request that a list shows as changed.
pub struct ChangedPull {
    pub key: PullKey,
    /// By the forge's clock.
    pub changed_at: Timestamp,
}

/// Adds the lists of these repositories. `since` becomes [`PullRead::changed_at`].
pub async fn add_lists(
    client: &impl Sql,
    connection_id: Uuid,
    upstream_ids: &[i64],
    since: Option<Timestamp>,
    is_baseline: bool,
) -> Result<(), DatabaseError> {
    statement!(
        ADD_LISTS = "
        INSERT INTO forge_pull_reads (connection_id, upstream_id, number, changed_at, is_baseline)
        SELECT $1::uuid, upstream_id, 0, $3::timestamptz, $4::boolean FROM unnest($2::bigint[]) AS upstream_id
         ORDER BY upstream_id
            ON CONFLICT DO NOTHING"
    );
    client.run(&ADD_LISTS, &[&connection_id, &upstream_ids, &since, &is_baseline]).await.map(drop)
}

/// Adds pull requests, whose keys must differ. They also belong to the baseline if the list of their repository does.
pub async fn add_changed(
    client: &impl Sql,
    connection_id: Uuid,
    pulls: &[ChangedPull],
    is_baseline: bool,
) -> Result<(), DatabaseError> {
    statement!(
        ADD_CHANGED = "
        INSERT INTO forge_pull_reads AS q (connection_id, upstream_id, number, changed_at, is_baseline)
        SELECT $1::uuid, n.upstream_id, n.number, n.changed_at,
               $5::boolean OR EXISTS (
                   SELECT FROM forge_pull_reads AS l
                    WHERE l.connection_id = $1 AND l.upstream_id = n.upstream_id AND l.number = 0 AND l.is_baseline)
          FROM unnest($2::bigint[], $3::bigint[], $4::timestamptz[]) AS n (upstream_id, number, changed_at)
         WHERE n.number > 0
         ORDER BY n.upstream_id, n.number
            ON CONFLICT (connection_id, upstream_id, number) DO UPDATE SET changed_at = excluded.changed_at"
    );
    let upstream_ids = Vec::from_iter(pulls.iter().map(|pull| pull.key.upstream_id));
    let numbers = Vec::from_iter(pulls.iter().map(|pull| pull.key.number));
    let times = Vec::from_iter(pulls.iter().map(|pull| pull.changed_at));
    client.run(&ADD_CHANGED, &[&connection_id, &upstream_ids, &numbers, &times, &is_baseline]).await.map(drop)
}

/// Adds the open pull requests of these repositories that have not been compared since their last webhook.
pub async fn add_uncompared(client: &impl Sql, connection_id: Uuid, upstream_ids: &[i64]) -> Result<(), DatabaseError> {
    statement!(
        ADD_UNCOMPARED = "
        INSERT INTO forge_pull_reads (connection_id, upstream_id, number, changed_at)
        SELECT connection_id, upstream_id, number, updated_at FROM forge_pull_requests
         WHERE connection_id = $1 AND upstream_id = ANY ($2) AND number > 0 AND is_open AND compared_until IS NULL
         ORDER BY upstream_id, number
            ON CONFLICT DO NOTHING"
    );
    client.run(&ADD_UNCOMPARED, &[&connection_id, &upstream_ids]).await.map(drop)
}

/// Adds the pull requests that are recorded as open, and that the repository's list of open ones lacks.
pub async fn add_unlisted(client: &impl Sql, list: PullKey, open_numbers: &[i64]) -> Result<(), DatabaseError> {
    statement!(
        ADD_UNLISTED = "
        INSERT INTO forge_pull_reads (connection_id, upstream_id, number, changed_at)
        SELECT connection_id, upstream_id, number, updated_at FROM forge_pull_requests
         WHERE connection_id = $1 AND upstream_id = $2 AND number > 0 AND is_open AND NOT is_absent
           AND number <> ALL ($3)
         ORDER BY number
            ON CONFLICT DO NOTHING"
    );
    client.run(&ADD_UNLISTED, &[&list.connection_id, &list.upstream_id, &open_numbers]).await.map(drop)
}

/// The lists that are due, the longest first.
pub async fn due_lists(client: &impl Sql, connection_id: Uuid) -> Result<Vec<PullRead>, DatabaseError> {
    statement!(
        READ_DUE_LISTS = "
        SELECT {PULL_READ_COLUMNS} FROM forge_pull_reads
         WHERE connection_id = $1 AND number = 0 AND due_at <= now() ORDER BY due_at, upstream_id",
        PULL_READ_COLUMNS
    );
    client.fetch_all(&READ_DUE_LISTS, &[&connection_id]).await?.iter().map(from_row).collect()
}

/// Up to `limit` pull requests that are due. Retries come last, and the repositories take turns, so that neither a
/// failing pull request nor a failing repository holds up the others.
pub async fn due_pulls(client: &impl Sql, connection_id: Uuid, limit: usize) -> Result<Vec<PullRead>, DatabaseError> {
    statement!(
        READ_DUE_PULLS = "
        SELECT {PULL_READ_COLUMNS} FROM forge_pull_reads
         WHERE connection_id = $1 AND number > 0 AND due_at <= now()
         ORDER BY failures, row_number() OVER (PARTITION BY upstream_id, failures ORDER BY changed_at, number),
                  changed_at
         LIMIT $2",
        PULL_READ_COLUMNS
    );
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    client.fetch_all(&READ_DUE_PULLS, &[&connection_id, &limit]).await?.iter().map(from_row).collect()
}

/// Whether a pull request waits for another reason than a failure.
pub async fn has_waiting_pull(client: &impl Sql, connection_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        HAS_WAITING_PULL = "
        SELECT EXISTS (SELECT FROM forge_pull_reads WHERE connection_id = $1 AND number > 0 AND failures = 0)"
    );
    client.fetch_value(&HAS_WAITING_PULL, &[&connection_id]).await
}

/// The error of the read that has failed most often.
pub async fn worst_failure(client: &impl Sql, connection_id: Uuid) -> Result<Option<PollError>, DatabaseError> {
    statement!(
        FIND_WORST_FAILURE = "
        SELECT problem, last_error, last_error_cause FROM forge_pull_reads
         WHERE connection_id = $1 AND failures > 0 ORDER BY failures DESC, upstream_id, number LIMIT 1"
    );
    let Some(row) = client.fetch_optional(&FIND_WORST_FAILURE, &[&connection_id]).await? else { return Ok(None) };
    let problem = row.try_get::<_, &str>("problem")?.parse().unwrap_or(RemoteProblem::Unreachable);
    let cause = Cause::parse(row.try_get("last_error_cause")?);
    Ok(Some(PollError::recorded(problem, row.try_get("last_error")?).because(cause)))
}

/// Deletes a read that has been made.
pub async fn finish(client: &impl Sql, key: PullKey) -> Result<(), DatabaseError> {
    statement!(
        FINISH_READ = "DELETE FROM forge_pull_reads WHERE connection_id = $1 AND upstream_id = $2 AND number = $3"
    );
    client.run(&FINISH_READ, &[&key.connection_id, &key.upstream_id, &key.number]).await.map(drop)
}

/// Schedules another attempt. `error` is `None` if this one succeeded, but must be repeated.
pub async fn repeat(
    client: &impl Sql,
    key: PullKey,
    error: Option<&PollError>,
    wait: Duration,
) -> Result<(), DatabaseError> {
    statement!(
        REPEAT_READ = "
        UPDATE forge_pull_reads
           SET due_at = now() + make_interval(secs => $4),
               failures = CASE WHEN $5::text IS NULL THEN 0 ELSE failures + 1 END,
               problem = $5, last_error = $6, last_error_cause = $7
         WHERE connection_id = $1 AND upstream_id = $2 AND number = $3"
    );
    let PullKey { connection_id, upstream_id, number } = key;
    let problem = error.map(|error| error.problem.as_str());
    let message = error.map(PollError::to_string);
    let cause = error.map(|error| error.cause().to_string());
    let wait_s = wait.as_secs_f64();
    client
        .run(&REPEAT_READ, &[&connection_id, &upstream_id, &number, &wait_s, &problem, &message, &cause])
        .await
        .map(drop)
}

/// Sets [`PullRead::seen_head`].
pub async fn set_seen_head(client: &impl Sql, key: PullKey, head: &str) -> Result<(), DatabaseError> {
    statement!(
        SET_SEEN_HEAD = "
        UPDATE forge_pull_reads SET seen_head = $4 WHERE connection_id = $1 AND upstream_id = $2 AND number = $3"
    );
    client.run(&SET_SEEN_HEAD, &[&key.connection_id, &key.upstream_id, &key.number, &head]).await.map(drop)
}

/// Deletes the reads of all other repositories.
pub async fn retain(client: &impl Sql, connection_id: Uuid, upstream_ids: &[i64]) -> Result<(), DatabaseError> {
    statement!(
        DELETE_OTHER_READS = "DELETE FROM forge_pull_reads WHERE connection_id = $1 AND upstream_id <> ALL ($2)"
    );
    client.run(&DELETE_OTHER_READS, &[&connection_id, &upstream_ids]).await.map(drop)
}

/// Makes the failed reads of a connection due, and forgets their failures.
pub(super) async fn retry_failed(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        RETRY_FAILED = "
        UPDATE forge_pull_reads
           SET due_at = now(), failures = 0, problem = NULL, last_error = NULL, last_error_cause = NULL
         WHERE connection_id = $1 AND failures > 0"
    );
    client.run(&RETRY_FAILED, &[&connection_id]).await.map(drop)
}

/// The columns of a [`PullRead`], from `forge_pull_reads`.
const PULL_READ_COLUMNS: &str = "connection_id, upstream_id, number, changed_at, is_baseline, failures, seen_head";

fn from_row(row: &Row) -> Result<PullRead, DatabaseError> {
    let key = read_row!(row => PullKey { connection_id, upstream_id, number });
    Ok(read_row!(row => PullRead { changed_at, is_baseline, failures, seen_head; key }))
}
