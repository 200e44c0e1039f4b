//! Reads and records the rescues of builds whose webhooks were withheld.

use jiff::Timestamp;
use surehook_core::model::builds::{BuildTarget, Update};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, Sql, read_row, statement};
use surehook_store::forges::remotes::poll_periods;
use uuid::Uuid;

use super::events;
use super::expected::{ExpectedBuild, IS_CHECKED_HERE};

/// Whether `if-missing` started the build in a row of `expected_builds`, provided that it has a status.
pub(super) const IS_RESCUED: &str = "rescued_at IS NOT NULL AND is_sent AND NOT was_missed";

/// What surehook has read about a build's repository, and how far the other updates of its commit are.
#[derive(Default)]
pub(crate) struct RescueState {
    /// When the statuses around it were last read from the forge, with no failure and no push since.
    pub(crate) evidence_read_at: Option<Timestamp>,
    /// Its check runs cannot be read, or its repository is followed without a forge connection.
    pub(crate) has_unread_source: bool,
    /// Another update of its commit has neither a status nor reached its deadline.
    pub(crate) has_awaited_sibling: bool,
    /// When another update of its commit was rescued, after this one's deadline.
    pub(crate) sibling_rescued_at: Option<Timestamp>,
    /// When the mirror last matched its upstream. `None` unless the repository is followed.
    pub(crate) fetched_at: Option<Timestamp>,
    /// No poll of it is requested or being retried.
    pub(crate) can_request_poll: bool,
}

/// A commit that a CI server has built in time.
pub(crate) struct BuiltCommit {
    pub(crate) repository: String,
    pub(crate) was_rescued: bool,
}

/// The commits among an endpoint's latest `count` builds whose webhooks were withheld, newest first. Omits those that only
/// the build of a later commit covers.
pub(crate) async fn latest_built_commits(
    client: &impl Sql,
    endpoint_id: Uuid,
    count: usize,
) -> Result<Vec<BuiltCommit>, DatabaseError> {
    statement! {
        fn list_built_commits(count: usize) = include_str!("rescues_built_commits.sql"), count;
        shapes = [list_built_commits(1)];
    }
    let rows = client.fetch_all(&list_built_commits(count), &[&endpoint_id]).await?;
    rows.iter().map(|row| Ok(read_row!(row => BuiltCommit { repository, was_rescued }))).collect()
}

/// The event and endpoint of each build of these events that counts as rescued once it has a status.
pub(crate) async fn rescued(database: &Database, event_ids: &[Uuid]) -> Result<Vec<(Uuid, Uuid)>, DatabaseError> {
    statement!(
        LIST_RESCUED = "SELECT event_id, endpoint_id FROM expected_builds WHERE event_id = ANY ($1) AND {IS_RESCUED}",
        IS_RESCUED
    );
    let rows = fetch_planned(Plan::Indexed, database, &LIST_RESCUED, &[&event_ids]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// `within_s` is the endpoint's deadline for a first status.
pub(crate) async fn state(
    database: &Database,
    build: &ExpectedBuild,
    within_s: i32,
) -> Result<RescueState, DatabaseError> {
    statement!(READ_RESCUE_STATE = include_str!("rescues_state.sql"));
    let params: Params<'_> = &[&build.push.event_id, &build.endpoint_id, &within_s];
    let Some(row) = database.session().await?.fetch_optional(&READ_RESCUE_STATE, params).await? else {
        return Ok(RescueState::default());
    };
    Ok(read_row!(row => RescueState {
        evidence_read_at, has_unread_source, has_awaited_sibling, sibling_rescued_at, fetched_at, can_request_poll
    }))
}

/// The update of a target. For a push, also the `count` latest before it and after it, to its branch or to any tag.
pub(crate) async fn with_neighbors(
    database: &Database,
    push: &BuildTarget,
    count: usize,
) -> Result<Vec<Update>, DatabaseError> {
    let mut event_ids = vec![push.event_id];
    if !push.is_pull_request() {
        let name = push.ref_name.as_bytes();
        let [first, last]: [&[u8]; 2] =
            if name.starts_with(b"refs/tags/") { [b"refs/tags/", b"refs/tags0"] } else { [name, name] };
        statement! {
            fn list_neighbors(count: usize) = include_str!("rescues_neighbors.sql"), count;
            shapes = [list_neighbors(1)];
        }
        let params: Params<'_> = &[&push.repository_id, &first, &last, &push.pushed_at, &push.event_id];
        for row in fetch_planned(Plan::Indexed, database, &list_neighbors(count), params).await? {
            event_ids.push(row.try_get(0)?);
        }
    }
    let mut updates = events::updates(database, &event_ids).await?;
    poll_periods::set_earliest_times(database, push.repository_id, &mut updates).await?;
    Ok(updates)
}

/// Those of these commits whose statuses may not be due to the forge's webhook for the build's branch, or for a tag if it
/// is one: that push was rescued, missed or dismissed, or another branch has since got the commit.
pub(crate) async fn without_own_build(
    database: &Database,
    build: &ExpectedBuild,
    commits: &[String],
) -> Result<Vec<String>, DatabaseError> {
    // The condition on `after_sha` is always true, and selects the index `expected_builds_listed_by_repository`.
    statement!(
        LIST_WITHOUT_OWN_BUILD = "
        SELECT commit_sha
          FROM expected_builds,
               LATERAL (SELECT ref = $3 OR ref > 'refs/tags/' AND $3 > 'refs/tags/'::bytea AS is_own) AS r
         WHERE repository_id = $1 AND after_sha <> '' AND endpoint_id = $2 AND commit_sha = ANY ($4)
         GROUP BY commit_sha
        HAVING bool_or(is_own AND (rescued_at IS NOT NULL OR was_missed OR state = 'dismissed'))
            OR max(pushed_at) FILTER (WHERE NOT is_own AND ref < 'refs/heads0') > min(pushed_at) FILTER (WHERE is_own)"
    );
    let name = build.push.ref_name.as_bytes();
    let params: Params<'_> = &[&build.push.repository_id, &build.endpoint_id, &name, &commits];
    let rows = fetch_planned(Plan::Indexed, database, &LIST_WITHOUT_OWN_BUILD, params).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Makes a read of the statuses around a build due. Idempotent.
pub(crate) async fn request_evidence(database: &Database, build: &ExpectedBuild) -> Result<(), DatabaseError> {
    statement!(
        REQUEST_EVIDENCE = "
        UPDATE expected_builds SET is_evidence_requested = true
         WHERE event_id = $1 AND endpoint_id = $2 AND NOT is_evidence_requested"
    );
    database.session().await?.run(&REQUEST_EVIDENCE, &[&build.push.event_id, &build.endpoint_id]).await.map(drop)
}

/// Records that such a read has succeeded.
pub(crate) async fn record_evidence(database: &Database, build: &ExpectedBuild) -> Result<(), DatabaseError> {
    statement!(
        RECORD_EVIDENCE = "
        UPDATE expected_builds SET is_evidence_requested = false, evidence_read_at = clock_timestamp()
         WHERE event_id = $1 AND endpoint_id = $2"
    );
    database.session().await?.run(&RECORD_EVIDENCE, &[&build.push.event_id, &build.endpoint_id]).await.map(drop)
}

/// Records a rescue and restarts the deadlines, in the transaction that queues the webhooks. Returns false if the build
/// has changed since it was read.
pub(crate) async fn start(transaction: &impl Sql, build: &ExpectedBuild) -> Result<bool, DatabaseError> {
    // `IS TRUE` rules out a scan of a whole partial index.
    statement!(
        START_RESCUE = "
        UPDATE expected_builds SET rescued_at = clock_timestamp(), counted_from = clock_timestamp()
         WHERE event_id = $1 AND endpoint_id = $2
           AND (state = 'expected') IS TRUE AND NOT is_sent AND rescued_at IS NULL"
    );
    Ok(transaction.run(&START_RESCUE, &[&build.push.event_id, &build.endpoint_id]).await? == 1)
}

/// Forgets a rescue that has ended without a delivery. Idempotent.
pub(crate) async fn forget(database: &Database, build: &ExpectedBuild) -> Result<(), DatabaseError> {
    statement!(
        FORGET_RESCUE = "
        UPDATE expected_builds SET rescued_at = NULL
         WHERE event_id = $1 AND endpoint_id = $2 AND rescued_at = $3 AND NOT is_sent"
    );
    let params: Params<'_> = &[&build.push.event_id, &build.endpoint_id, &build.rescued_at];
    database.session().await?.run(&FORGET_RESCUE, params).await.map(drop)
}

/// The endpoint and event of each rescue on this storage's server that has not been delivered.
pub(crate) async fn unsent(database: &Database, storage_id: Uuid) -> Result<Vec<(Uuid, Uuid)>, DatabaseError> {
    statement!(
        LIST_UNSENT_RESCUES = "
        SELECT b.endpoint_id, b.event_id FROM expected_builds AS b JOIN repositories AS r USING (repository_id)
         WHERE b.rescued_at IS NOT NULL AND NOT b.is_sent AND NOT b.was_missed AND {IS_CHECKED_HERE}",
        IS_CHECKED_HERE
    );
    database.session().await?.fetch_pairs(&LIST_UNSENT_RESCUES, &[&storage_id]).await
}
