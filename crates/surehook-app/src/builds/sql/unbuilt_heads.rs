//! The `unbuilt_heads` table: the findings of an endpoint's check, and what has become of them.

use jiff::Timestamp;
use surehook_core::model::builds::sample::HeadFacts;
use surehook_core::model::builds::status::CommitStatus;
use surehook_core::model::builds::{BuildPolicy, Ending, ExpectationState};
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::expected::IS_CHECKED_HERE;
use super::facts::IS_UNFOLLOWED;
use super::statuses::read_state;

/// The builds that open an alert, with columns of `expected_builds`. A head's id is in `event_id`.
pub(crate) const MISSING_BUILDS: &str = "(
    SELECT endpoint_id, repository_id, event_id, ref, ref_class, sequence, delivered_at, started_at, expired_build_at
      FROM expected_builds AS b
     WHERE state = 'missing' AND NOT surehook_leaves_page_to_others(b.endpoint_id, b.event_id)
     UNION ALL
    SELECT endpoint_id, repository_id, head_id, ref, CASE pull_request WHEN 0 THEN 'default_branch' ELSE 'other' END,
           0::bigint, pushed_at, started_at, NULL::timestamptz
      FROM unbuilt_heads WHERE state = 'missing' AND may_alert)";
/// The columns that [`from_row`] needs, of the head `h` and its repository `r`.
const HEAD_COLUMNS: &str = "
    h.head_id, h.endpoint_id, h.repository_id, r.name AS repository, h.ref,
    nullif(h.pull_request, 0) AS pull_request, h.head_sha, h.commit_sha, h.title, h.author, h.url, h.is_from_fork,
    h.usual_context, h.has_usual_ci, h.pushed_at, h.may_alert, h.state, h.started_at, h.deciding_status_id";
/// The endpoint has its own build of the head `h`. An older finding also gives way to the alert about a later one.
const IS_SUPERSEDED: &str = "
    EXISTS (SELECT FROM expected_builds AS b
             WHERE b.repository_id = h.repository_id AND b.endpoint_id = h.endpoint_id AND b.ref = h.ref
               AND (b.commit_sha = h.head_sha OR b.state = 'missing' AND NOT h.may_alert) AND b.after_sha <> ''
            OFFSET 0)";

/// This limits the regular reads to 240 an hour for the heads that can alert, and to as many for the others.
const WAIT_MIN_S: u32 = 15;
const WAIT_MAX_S: u32 = 60;
const DUE_MAX: u32 = 20;

/// The head of a default branch or pull request, as a check has found it. The table describes the fields.
#[derive(Clone, Debug)]
pub(crate) struct FoundHead {
    pub(crate) endpoint_id: Uuid,
    pub(crate) repository_id: Uuid,
    pub(crate) pull_request: Option<i64>,
    pub(crate) ref_name: String,
    pub(crate) head_sha: String,
    pub(crate) commit_sha: String,
    pub(crate) title: String,
    pub(crate) url: Option<String>,
    pub(crate) facts: HeadFacts,
    pub(crate) pushed_at: Timestamp,
    pub(crate) may_alert: bool,
    pub(crate) started_at: Option<Timestamp>,
}

/// A stored head.
#[derive(Clone, Debug)]
pub(crate) struct KeptHead {
    pub(crate) head_id: Uuid,
    pub(crate) repository: String,
    pub(crate) state: ExpectationState,
    pub(crate) deciding_status_id: Option<i64>,
    pub(crate) found: FoundHead,
}

/// A head whose build should be read now.
pub(crate) struct DueHead {
    pub(crate) head: KeptHead,
    pub(crate) as_of: Timestamp,
    pub(crate) is_unfollowed: bool,
    /// Its mirror is not polled, perhaps only for a while.
    pub(crate) is_stopped: bool,
    /// An expected build has taken its place.
    pub(crate) is_superseded: bool,
}

/// What a read has shown about a head.
pub(crate) enum HeadChange {
    Judged { state: ExpectationState, status: Option<CommitStatus>, may_alert: bool },
    Ended(Ending),
    Superseded,
}

/// Stores a finding. Repeating it keeps the state of the same commit.
pub(crate) async fn keep(database: &Database, head: &FoundHead) -> Result<(), DatabaseError> {
    statement!(KEEP_HEAD = include_str!("unbuilt_heads_keep.sql"));
    let params: Params<'_> = &[
        &head.endpoint_id,
        &head.repository_id,
        &head.pull_request.unwrap_or_default(),
        &head.ref_name.as_bytes(),
        &head.head_sha,
        &head.commit_sha,
        &head.title,
        &head.facts.author,
        &head.url,
        &head.facts.is_from_fork,
        &head.facts.usual_context,
        &head.facts.has_usual_ci,
        &head.pushed_at,
        &head.may_alert,
        &head.started_at,
    ];
    database.session().await?.run(&KEEP_HEAD, params).await.map(drop)
}

/// The number of an endpoint's heads that wait for their deadline.
pub(crate) async fn count_expected(database: &Database, endpoint_id: Uuid) -> Result<i64, DatabaseError> {
    statement!(
        COUNT_EXPECTED_HEADS = "SELECT count(*) FROM unbuilt_heads WHERE endpoint_id = $1 AND state = 'expected'"
    );
    database.session().await?.fetch_value(&COUNT_EXPECTED_HEADS, &[&endpoint_id]).await
}

/// The heads of these endpoints that are expected or missing: first those that can alert, and then the newest.
/// Omits a superseded head even before its next read, so that no list has one build twice.
pub(crate) async fn list(
    database: &Database,
    endpoint_ids: &[Uuid],
    limit: i64,
) -> Result<Vec<KeptHead>, DatabaseError> {
    statement!(
        LIST_HEADS = "
        SELECT {HEAD_COLUMNS}
          FROM unbuilt_heads AS h JOIN repositories AS r USING (repository_id)
         WHERE h.state IN ('expected', 'missing') AND h.endpoint_id = ANY ($1) AND NOT {IS_SUPERSEDED}
         ORDER BY h.may_alert DESC, h.pushed_at DESC, r.name, h.pull_request, h.endpoint_id LIMIT $2",
        HEAD_COLUMNS,
        IS_SUPERSEDED
    );
    database.session().await?.fetch_all(&LIST_HEADS, &[&endpoint_ids, &limit]).await?.iter().map(from_row).collect()
}

/// Ids of anything else are ignored.
pub(crate) async fn with_ids(database: &Database, head_ids: &[Uuid]) -> Result<Vec<KeptHead>, DatabaseError> {
    statement!(
        FIND_HEADS = "
        SELECT {HEAD_COLUMNS}
          FROM unbuilt_heads AS h JOIN repositories AS r USING (repository_id)
         WHERE h.head_id = ANY ($1)",
        HEAD_COLUMNS
    );
    database.session().await?.fetch_all(&FIND_HEADS, &[&head_ids]).await?.iter().map(from_row).collect()
}

/// The heads that the server of this storage should read now, most urgent first.
pub(crate) async fn due(
    database: &Database,
    storage_id: Uuid,
    policies: &[BuildPolicy],
) -> Result<Vec<DueHead>, DatabaseError> {
    statement!(
        LIST_DUE_HEADS = include_str!("unbuilt_heads_due.sql"),
        HEAD_COLUMNS,
        IS_CHECKED_HERE,
        IS_UNFOLLOWED,
        IS_SUPERSEDED,
        WAIT_MIN_S,
        WAIT_MAX_S,
        DUE_MAX
    );
    let read = |row: &Row| {
        let head = from_row(row)?;
        Ok(read_row!(row => DueHead { as_of, is_unfollowed, is_stopped, is_superseded; head }))
    };

    let ids = Vec::from_iter(policies.iter().map(|policy| policy.endpoint_id));
    let within = Vec::from_iter(policies.iter().map(BuildPolicy::within_s));
    let updated = Vec::from_iter(policies.iter().map(|policy| policy.updated_at));
    let params: Params<'_> = &[&storage_id, &ids, &within, &updated];
    database.session().await?.fetch_all(&LIST_DUE_HEADS, params).await?.iter().map(read).collect()
}

/// Schedules the next read of a head, whether or not this one succeeds.
pub(crate) async fn start_read(database: &Database, head: &KeptHead) -> Result<(), DatabaseError> {
    statement!(START_HEAD_READ = "UPDATE unbuilt_heads SET checked_at = now() WHERE head_id = $1");
    database.session().await?.run(&START_HEAD_READ, &[&head.head_id]).await.map(drop)
}

/// Stores the result of a read, unless the head's state has changed meanwhile.
pub(crate) async fn save(database: &Database, head: &KeptHead, change: &HeadChange) -> Result<(), DatabaseError> {
    statement!(
        SAVE_HEAD = "
        UPDATE unbuilt_heads SET state = $3, deciding_status_id = $4, started_at = $5, may_alert = $6
         WHERE head_id = $1 AND state = $2"
    );
    statement!(
        END_HEAD = "UPDATE unbuilt_heads SET state = 'dismissed', ending = $3 WHERE head_id = $1 AND state = $2"
    );
    statement!(DELETE_HEAD = "DELETE FROM unbuilt_heads WHERE head_id = $1 AND state = $2");

    let session = database.session().await?;
    let previous: &str = head.state.into();
    match change {
        HeadChange::Judged { state, status, may_alert } => {
            let state: &str = state.into();
            let (status_id, started_at) = status.as_ref().map(|status| (status.status_id, status.created_at)).unzip();
            session.run(&SAVE_HEAD, &[&head.head_id, &previous, &state, &status_id, &started_at, may_alert]).await?
        }
        HeadChange::Ended(ending) => session.run(&END_HEAD, &[&head.head_id, &previous, &<&str>::from(ending)]).await?,
        HeadChange::Superseded => session.run(&DELETE_HEAD, &[&head.head_id, &previous]).await?,
    };
    Ok(())
}

/// Dismisses an endpoint's missing heads, or one of them. Returns how many were dismissed, and how many still alert.
pub(crate) async fn dismiss(
    database: &Database,
    endpoint_id: Uuid,
    head_id: Option<Uuid>,
) -> Result<(i64, i64), DatabaseError> {
    statement!(
        DISMISS_HEADS = "
        WITH dismissed AS (
            UPDATE unbuilt_heads SET state = 'dismissed'
             WHERE endpoint_id = $1 AND state = 'missing' AND ($2::uuid IS NULL OR head_id = $2) RETURNING head_id
        )
        SELECT (SELECT count(*) FROM dismissed), count(*) FROM unbuilt_heads
         WHERE endpoint_id = $1 AND state = 'missing' AND may_alert AND head_id NOT IN (SELECT head_id FROM dismissed)"
    );
    let row = database.session().await?.fetch_one(&DISMISS_HEADS, &[&endpoint_id, &head_id]).await?;
    Ok((row.try_get(0)?, row.try_get(1)?))
}

fn from_row(row: &Row) -> Result<KeptHead, DatabaseError> {
    let ref_name = String::from_utf8_lossy(row.try_get("ref")?).into_owned();
    let state = read_state(row)?;
    let facts = read_row!(row => HeadFacts { author, is_from_fork, usual_context, has_usual_ci });
    let found = read_row!(row => FoundHead {
        endpoint_id, repository_id, pull_request, head_sha, commit_sha, title, url, pushed_at, may_alert, started_at;
        ref_name, facts
    });
    Ok(read_row!(row => KeptHead { head_id, repository, deciding_status_id; state, found }))
}
