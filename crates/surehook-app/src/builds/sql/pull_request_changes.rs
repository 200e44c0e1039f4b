//! The `pull_request_changes` table: the relayed events that start or end the expectation of a pull request's build.

use jiff::Timestamp;
use surehook_core::model::builds::demand::PullRequestFacts;
use surehook_core::model::builds::pull_request::{PullRequestChange, PullRequestEvent, number_in};
use surehook_core::model::builds::{
    BuildTarget, Ending, Sequel, SkipRequest, Update, UpdateClass, UpdateKind, is_only_documentation,
};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

/// The most events of one pull request that are read, newest first.
const HISTORY_MAX: i64 = 1_000;

/// A head of a pull request that has not been read from the mirror.
pub(crate) struct UnreadHead {
    pub(crate) event_id: Uuid,
    pub(crate) head_sha: String,
    /// The tip of the target branch, as last captured.
    pub(crate) base_sha: Option<String>,
}

/// Idempotent.
pub(crate) async fn insert(
    client: &impl Sql,
    event_id: Uuid,
    repository_id: Uuid,
    event: &PullRequestEvent,
) -> Result<(), DatabaseError> {
    statement!(
        INSERT_CHANGE = "
        INSERT INTO pull_request_changes (event_id, repository_id, ref, change, head_sha, branch, is_from_fork,
                                          updated_at, created_at, base_branch, has_skip_marker, stack_base)
        VALUES ($1, $2, $3, $4, $5, $6, $7, coalesce($8::timestamptz, clock_timestamp()), clock_timestamp(),
                nullif($9::text, ''), $10, $11)
            ON CONFLICT (event_id) DO NOTHING"
    );
    let PullRequestEvent {
        ref_name,
        change,
        head_sha,
        branch,
        base_branch,
        stack_base,
        is_from_fork,
        has_skip_marker,
        updated_at,
    } = event;
    let change: &str = (*change).into();
    let params: Params<'_> = &[
        &event_id,
        &repository_id,
        ref_name,
        &change,
        head_sha,
        branch,
        is_from_fork,
        updated_at,
        base_branch,
        has_skip_marker,
        stack_base,
    ];
    client.run(&INSERT_CHANGE, params).await.map(drop)
}

/// Records that the pull request of a build was found closed or as a draft, although no event has said so.
/// `updated_at` is by the forge's clock.
pub(crate) async fn insert_ending(
    client: &impl Sql,
    build_event_id: Uuid,
    change: PullRequestChange,
    updated_at: Timestamp,
) -> Result<(), DatabaseError> {
    statement!(
        INSERT_ENDING = "
        INSERT INTO pull_request_changes (event_id, repository_id, ref, change, head_sha, branch, is_from_fork,
                                          updated_at, created_at)
        SELECT gen_random_uuid(), repository_id, ref, $2::text, head_sha, branch, is_from_fork, $3::timestamptz,
               clock_timestamp()
          FROM pull_request_changes WHERE event_id = $1"
    );
    client.run(&INSERT_ENDING, &[&build_event_id, &<&str>::from(change), &updated_at]).await.map(drop)
}

/// Records the target branch of an open pull request. If no event has reported that branch, the builds that filters
/// have dismissed are expected again. Idempotent.
pub(crate) async fn retarget(
    client: &impl Sql,
    repository_id: Uuid,
    number: i64,
    base_branch: &str,
) -> Result<(), DatabaseError> {
    statement!(RETARGET_PULL_REQUEST = include_str!("pull_request_changes_retarget.sql"));
    let refs = vec![format!("refs/pull/{number}/head"), format!("refs/merge-requests/{number}/head")];
    // The endpoint's filters are applied again. Those of the CI server are unknown, and seldom accept other branches.
    let is_special = UpdateClass::of(&format!("refs/heads/{base_branch}"), None).is_special_branch();
    client.run(&RETARGET_PULL_REQUEST, &[&repository_id, &refs, &base_branch, &is_special]).await.map(drop)
}

/// For each pull request whose head has this id or prefix, the last event that asked for its build. Newest first.
pub(crate) async fn of_commit(
    database: &Database,
    commit: &str,
    aggregate_ids: Option<&[String]>,
    limit: i64,
) -> Result<Vec<BuildTarget>, DatabaseError> {
    // `g` follows every hexadecimal digit, so the prefix is a range of the index `pull_request_changes_by_commit`.
    statement!(
        LIST_HEADS_OF_COMMIT = "
        SELECT {TARGET_COLUMNS}
          FROM (SELECT DISTINCT ON (repository_id, ref) {TARGET_COLUMNS}
                  FROM pull_request_changes
                 WHERE head_sha BETWEEN $1::text AND $1::text || 'g' AND change IN ('updated', 'resumed')
                   AND ($2::text[] IS NULL OR repository_id::text = ANY ($2))
                 ORDER BY repository_id, ref, created_at DESC) AS last
         ORDER BY created_at DESC
         LIMIT $3",
        TARGET_COLUMNS
    );
    let rows = database.session().await?.fetch_all(&LIST_HEADS_OF_COMMIT, &[&commit, &aggregate_ids, &limit]).await?;
    rows.iter().map(target).collect()
}

/// Those of these events whose heads have not been read.
pub(crate) async fn unread_heads(database: &Database, event_ids: &[Uuid]) -> Result<Vec<UnreadHead>, DatabaseError> {
    statement!(
        LIST_UNREAD_HEADS = "
        SELECT event_id, head_sha,
               (SELECT encode(f.value, 'hex') FROM repository_refs AS f
                 WHERE f.repository_id = c.repository_id
                   AND f.ref = convert_to('refs/heads/' || c.base_branch, 'UTF8')) AS base_sha
          FROM pull_request_changes AS c WHERE event_id = ANY ($1) AND NOT is_head_read"
    );
    let rows = database.session().await?.fetch_all(&LIST_UNREAD_HEADS, &[&event_ids]).await?;
    rows.iter().map(|row| Ok(read_row!(row => UnreadHead { event_id, head_sha, base_sha }))).collect()
}

/// Stores what the mirror shows about the head of an event.
pub(crate) async fn save_head(
    database: &Database,
    event_id: Uuid,
    has_skip_marker: bool,
    paths: Option<&[String]>,
) -> Result<(), DatabaseError> {
    statement!(
        SAVE_HEAD = "
        UPDATE pull_request_changes SET is_head_read = true, has_skip_marker = has_skip_marker OR $2, paths = $3
         WHERE event_id = $1"
    );
    database.session().await?.run(&SAVE_HEAD, &[&event_id, &has_skip_marker, &paths]).await.map(drop)
}

/// Stores the files that the forge lists for the head of an event.
pub(crate) async fn save_listed_paths(
    client: &impl Sql,
    event_id: Uuid,
    paths: &[String],
) -> Result<(), DatabaseError> {
    statement!(SAVE_LISTED_PATHS = "UPDATE pull_request_changes SET listed_paths = $2 WHERE event_id = $1");
    client.run(&SAVE_LISTED_PATHS, &[&event_id, &paths]).await.map(drop)
}

/// Stores the base of a stack that the pull request of an event has joined since.
pub(crate) async fn save_stack_base(client: &impl Sql, event_id: Uuid, branch: &str) -> Result<(), DatabaseError> {
    statement!(SAVE_STACK_BASE = "UPDATE pull_request_changes SET stack_base = $2 WHERE event_id = $1");
    client.run(&SAVE_STACK_BASE, &[&event_id, &branch]).await.map(drop)
}

/// Stores the ids of the workflows that the head of an event does not start.
pub(crate) async fn save_excluded_workflows(
    client: &impl Sql,
    event_id: Uuid,
    ids: &[String],
) -> Result<(), DatabaseError> {
    statement!(SAVE_EXCLUDED_WORKFLOWS = "UPDATE pull_request_changes SET excluded_workflows = $2 WHERE event_id = $1");
    client.run(&SAVE_EXCLUDED_WORKFLOWS, &[&event_id, &ids]).await.map(drop)
}

/// The facts that filters apply to, each with its event.
pub(crate) async fn facts(
    database: &Database,
    event_ids: &[Uuid],
) -> Result<Vec<(Uuid, PullRequestFacts)>, DatabaseError> {
    statement!(
        READ_FACTS = "
        SELECT event_id, is_from_fork, base_branch, has_skip_marker, paths FROM pull_request_changes
         WHERE event_id = ANY ($1)"
    );
    let read = |row: &Row| -> Result<(Uuid, PullRequestFacts), DatabaseError> {
        let facts = read_row!(row => PullRequestFacts { is_from_fork, base_branch, has_skip_marker, paths });
        Ok((row.try_get("event_id")?, facts))
    };
    fetch_planned(Plan::Indexed, database, &READ_FACTS, &[&event_ids]).await?.iter().map(read).collect()
}

/// Those of these events that ask for a build.
pub(crate) async fn updates(database: &Database, event_ids: &[Uuid]) -> Result<Vec<Update>, DatabaseError> {
    statement!(
        LIST_UPDATES = "
        SELECT {TARGET_COLUMNS}, branch, is_from_fork, change = 'resumed' AS is_resumed,
               least(updated_at, created_at) AS earliest_at, has_skip_marker, paths, is_retargeted,
               base_branch, stack_base, listed_paths, excluded_workflows
          FROM pull_request_changes
         WHERE event_id = ANY ($1) AND change IN ('updated', 'resumed')",
        TARGET_COLUMNS
    );
    let read = |row: &Row| -> Result<Update, DatabaseError> {
        let kind = if row.try_get("is_resumed")? { UpdateKind::Reset } else { UpdateKind::Advance };
        Ok(read_row!(row => Update {
            branch, is_from_fork, earliest_at, is_retargeted, stack_base, listed_paths, excluded_workflows;
            kind,
            skip: if row.try_get("has_skip_marker")? { SkipRequest::Whole } else { SkipRequest::None },
            is_documentation: is_only_documentation(row.try_get::<_, Option<Vec<String>>>("paths")?.iter().flatten()),
            target_branch: row.try_get("base_branch")?,
            ..Update::of_target(target(row)?)
        }))
    };
    fetch_planned(Plan::Indexed, database, &LIST_UPDATES, &[&event_ids]).await?.iter().map(read).collect()
}

/// Adds to the sequel of each pull request among `targets` its endings, and its events that ask for a build.
pub(super) async fn add_histories(
    database: &Database,
    targets: &[&BuildTarget],
    sequels: &mut [Sequel],
) -> Result<(), DatabaseError> {
    statement!(
        LIST_HISTORIES = "
        SELECT asked.ref, c.event_id, c.change, c.created_at
          FROM (SELECT DISTINCT unnest($2::text[]) AS ref) AS asked,
               LATERAL (SELECT event_id, change, created_at, updated_at FROM pull_request_changes
                         WHERE repository_id = $1 AND ref = asked.ref
                         ORDER BY updated_at DESC, created_at DESC LIMIT $3) AS c
         ORDER BY c.updated_at DESC, c.created_at DESC"
    );
    let has_number = |target: &&&BuildTarget| number_in(&target.ref_name).is_some();
    let Some(first) = targets.iter().find(has_number) else { return Ok(()) };
    let names = Vec::from_iter(targets.iter().filter(has_number).map(|target| &target.ref_name));
    let rows =
        database.session().await?.fetch_all(&LIST_HISTORIES, &[&first.repository_id, &names, &HISTORY_MAX]).await?;

    for (target, sequel) in targets.iter().zip(sequels) {
        add_history(rows.iter().filter(|row| row.get::<_, &str>("ref") == target.ref_name), target, sequel)?;
    }
    Ok(())
}

/// `rows` are the changes of a pull request, newest first. Its events before `first` are left out.
fn add_history<'a>(
    rows: impl Iterator<Item = &'a Row>,
    first: &BuildTarget,
    sequel: &mut Sequel,
) -> Result<(), DatabaseError> {
    // When the first of the events arrived that are newer, by the forge's clock, and ask for a build.
    let mut restarted_at = None;
    for row in rows {
        let created_at: Timestamp = row.try_get("created_at")?;
        let ending = match row.try_get::<_, &str>("change")?.parse() {
            Ok(PullRequestChange::Closed) => Ending::Closed,
            Ok(PullRequestChange::Draft) => Ending::Draft,
            Ok(PullRequestChange::Updated | PullRequestChange::Resumed) => {
                restarted_at = Some(created_at.min(restarted_at.unwrap_or(created_at)));
                if created_at >= first.pushed_at {
                    sequel.later_ids.insert(row.try_get("event_id")?);
                }
                continue;
            }
            Err(_) => continue,
        };
        // Events can arrive in any order. One that is still in effect also ends the older events that arrive after it,
        // and one that arrives late does not end the newer ones.
        let ended_at = restarted_at.map_or(Timestamp::MAX, |at| at.min(created_at));
        sequel.endings.entry((ended_at, 0)).or_insert(ending);
    }
    Ok(())
}

/// The heads that followed this one, newest first.
pub(crate) async fn later_heads(
    database: &Database,
    push: &BuildTarget,
    limit: i64,
) -> Result<Vec<String>, DatabaseError> {
    statement!(
        LIST_LATER_HEADS = "
        SELECT head_sha FROM pull_request_changes
         WHERE repository_id = $1 AND ref = $2 AND created_at > $3 AND change IN ('updated', 'resumed')
         ORDER BY created_at DESC LIMIT $4"
    );
    let params: Params<'_> = &[&push.repository_id, &push.ref_name, &push.pushed_at, &limit];
    database.session().await?.fetch_column(&LIST_LATER_HEADS, params).await
}

/// The columns of `pull_request_changes` that [`target`] needs.
const TARGET_COLUMNS: &str = "event_id, repository_id, ref, head_sha, created_at";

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
