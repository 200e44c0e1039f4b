//! The `pull_request_changes` table: the relayed events that start or end the expectation of a pull request's build.

use jiff::Timestamp;
use surehook_core::model::build::pull_request::{PullRequestChange, PullRequestEvent};
use surehook_core::model::build::{BuildTarget, Ending, Reports, Update, UpdateKind};
use surehook_outbox::internal::read_row;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError, Sql};
use tokio_postgres::Row;
use uuid::Uuid;

/// The most events of one pull request that are read, newest first.
const HISTORY_MAX: i64 = 1_000;

/// Idempotent.
pub async fn insert(
    client: &impl Sql,
    event_id: Uuid,
    repository_id: Uuid,
    event: &PullRequestEvent,
) -> Result<(), DatabaseError> {
    let sql = "
        INSERT INTO pull_request_changes (event_id, repository_id, ref, change, head_sha, branch, is_from_fork, updated_at, created_at)
        VALUES ($1, $2, $3, $4, $5, $6, $7, coalesce($8::timestamptz, clock_timestamp()), clock_timestamp())
            ON CONFLICT (event_id) DO NOTHING";
    let PullRequestEvent { ref_name, change, head_sha, branch, is_from_fork, updated_at } = event;
    let change: &str = (*change).into();
    let params: Params<'_> =
        &[&event_id, &repository_id, ref_name, &change, head_sha, branch, is_from_fork, updated_at];
    client.execute(sql, params).await.map(drop)
}

/// Records that the pull request of a build was found closed or as a draft, although no event has said so.
/// `updated_at` is by the forge's clock.
pub async fn insert_ending(
    client: &impl Sql,
    build_event_id: Uuid,
    change: PullRequestChange,
    updated_at: Timestamp,
) -> Result<(), DatabaseError> {
    let sql = "
        INSERT INTO pull_request_changes (event_id, repository_id, ref, change, head_sha, branch, is_from_fork, updated_at, created_at)
        SELECT gen_random_uuid(), repository_id, ref, $2::text, head_sha, branch, is_from_fork, $3::timestamptz, clock_timestamp()
          FROM pull_request_changes WHERE event_id = $1";
    client.execute(sql, &[&build_event_id, &<&str>::from(change), &updated_at]).await.map(drop)
}

/// For each pull request whose head has this id or prefix, the last event that asked for its build. Newest first.
pub async fn of_commit(
    database: &Database,
    commit: &str,
    aggregate_ids: Option<&[String]>,
    limit: i64,
) -> Result<Vec<BuildTarget>, DatabaseError> {
    let sql = "
        SELECT event_id, repository_id, ref, head_sha, created_at
          FROM (SELECT DISTINCT ON (repository_id, ref) event_id, repository_id, ref, head_sha, created_at
                  FROM pull_request_changes
                 WHERE head_sha BETWEEN $1::text AND $1::text || 'g' AND change IN ('updated', 'resumed')
                   AND ($2::text[] IS NULL OR repository_id::text = ANY ($2))
                 ORDER BY repository_id, ref, created_at DESC) AS last
         ORDER BY created_at DESC
         LIMIT $3";
    database.session().await?.query(sql, &[&commit, &aggregate_ids, &limit]).await?.iter().map(target).collect()
}

/// Those of these events that ask for a build.
pub(super) async fn updates(database: &Database, event_ids: &[Uuid]) -> Result<Vec<Update>, DatabaseError> {
    let sql = "
        SELECT event_id, repository_id, ref, head_sha, created_at, branch, is_from_fork, change = 'resumed' AS is_resumed,
               least(updated_at, created_at) AS earliest_at
          FROM pull_request_changes
         WHERE event_id = ANY ($1) AND change IN ('updated', 'resumed')";
    let read = |row: &Row| -> Result<Update, DatabaseError> {
        let kind = if row.try_get("is_resumed")? { UpdateKind::Reset } else { UpdateKind::Advance };
        let target = target(row)?;
        Ok(read_row!(row => Update { branch, is_from_fork, earliest_at; target, kind, inner_commits: Vec::new() }))
    };
    database.session().await?.query(sql, &[&event_ids]).await?.iter().map(read).collect()
}

/// Adds the endings of a pull request, and returns its events that ask for a build, from `first` on.
pub(super) async fn add_history(
    database: &Database,
    first: &BuildTarget,
    reports: &mut Reports,
) -> Result<Vec<Uuid>, DatabaseError> {
    let sql = "SELECT event_id, change, created_at FROM pull_request_changes WHERE repository_id = $1 AND ref = $2
                ORDER BY updated_at DESC, created_at DESC LIMIT $3";
    let rows = database.session().await?.query(sql, &[&first.repository_id, &first.ref_name, &HISTORY_MAX]).await?;
    let mut event_ids = Vec::new();
    // When the first of the events arrived that are newer, by the forge's clock, and ask for a build.
    let mut restarted_at = None;
    for row in &rows {
        let created_at: Timestamp = row.try_get("created_at")?;
        let ending = match row.try_get::<_, &str>("change")?.parse() {
            Ok(PullRequestChange::Closed) => Ending::Closed,
            Ok(PullRequestChange::Draft) => Ending::Draft,
            Ok(PullRequestChange::Updated | PullRequestChange::Resumed) => {
                restarted_at = Some(created_at.min(restarted_at.unwrap_or(created_at)));
                if created_at >= first.pushed_at {
                    event_ids.push(row.try_get("event_id")?);
                }
                continue;
            }
            Err(_) => continue,
        };
        // Events can arrive in any order. One that is still in effect also ends the older events that arrive after it,
        // and one that arrives late does not end the newer ones.
        let ended_at = restarted_at.map_or(Timestamp::MAX, |at| at.min(created_at));
        reports.endings.entry((ended_at, 0)).or_insert(ending);
    }
    Ok(event_ids)
}

/// The heads that followed this one, newest first.
pub(super) async fn later_heads(
    database: &Database,
    push: &BuildTarget,
    limit: i64,
) -> Result<Vec<String>, DatabaseError> {
    let sql = "SELECT head_sha FROM pull_request_changes
                WHERE repository_id = $1 AND ref = $2 AND created_at > $3 AND change IN ('updated', 'resumed')
                ORDER BY created_at DESC LIMIT $4";
    let params: Params<'_> = &[&push.repository_id, &push.ref_name, &push.pushed_at, &limit];
    database.session().await?.query(sql, params).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

fn target(row: &Row) -> Result<BuildTarget, DatabaseError> {
    Ok(read_row!(row => BuildTarget {
        event_id, repository_id;
        ref_name: row.try_get("ref")?,
        after_sha: row.try_get("head_sha")?,
        commit_sha: row.try_get("head_sha")?,
        sequence: 0,
        pushed_at: row.try_get("created_at")?,
    }))
}
