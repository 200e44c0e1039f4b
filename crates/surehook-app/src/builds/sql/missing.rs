//! Reads the builds that are missing, for their alerts.

use jiff::Timestamp;
use surehook_core::model::alerts::builds::EarlierBuild;
use surehook_core::model::builds::BuildPolicy;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::expected::ExpectedBuild;
use super::unbuilt_heads::MISSING_BUILDS;

const EVENTS_MAX: u32 = 50;
/// The most builds of a repository among which an earlier one is sought.
const EXAMINED_MAX: u32 = 500;

/// The missing builds of one repository and class of refs at one endpoint that have started, or those that have not.
#[derive(Clone, Debug)]
pub(crate) struct Misses {
    pub(crate) endpoint_id: Uuid,
    pub(crate) repository_id: Uuid,
    pub(crate) repository: String,
    pub(crate) ref_class: Option<String>,
    pub(crate) has_started: bool,
    /// When the first of them started.
    pub(crate) first_started_at: Option<Timestamp>,
    pub(crate) builds: i64,
    /// The events of the newest of them, newest first. An unbuilt head has its own id here.
    pub(crate) event_ids: Vec<Uuid>,
    pub(crate) newest_delivered_at: Timestamp,
    /// When the last build that worked began, of those that began before the newest missing one was delivered.
    pub(crate) worked_at: Option<Timestamp>,
}

/// The missing builds of these endpoints, by endpoint and newest first.
pub(crate) async fn list(client: &impl Sql, policies: &[BuildPolicy]) -> Result<Vec<Misses>, DatabaseError> {
    statement!(LIST_MISSES = include_str!("missing.sql"), MISSING_BUILDS, EVENTS_MAX);
    let ids = Vec::from_iter(policies.iter().map(|policy| policy.endpoint_id));
    let needs_no_result = Vec::from_iter(policies.iter().map(|policy| policy.expect_result_within_s.is_none()));
    let read = |row: &Row| {
        Ok(read_row!(row => Misses {
            endpoint_id, repository_id, repository, has_started, builds, event_ids, newest_delivered_at, worked_at,
            first_started_at, ref_class,
        }))
    };
    client.fetch_all(&LIST_MISSES, &[&ids, &needs_no_result]).await?.iter().map(read).collect()
}

/// The latest build of an update like this one.
pub(crate) async fn earlier_build(
    database: &Database,
    build: &ExpectedBuild,
) -> Result<Option<EarlierBuild>, DatabaseError> {
    statement!(FIND_EARLIER_BUILD = include_str!("missing_earlier_build.sql"), EXAMINED_MAX);
    let name = &build.push.ref_name;
    let prefix = ["refs/tags/", "refs/pull/", "refs/merge-requests/"].into_iter().find(|start| name.starts_with(start));

    let params: Params<'_> =
        &[&build.push.repository_id, &build.endpoint_id, &name.as_bytes(), &prefix.map(str::as_bytes)];
    let rows = fetch_planned(Plan::Indexed, database, &FIND_EARLIER_BUILD, params).await?;
    rows.first().map(|row| Ok(read_row!(row => EarlierBuild { context, is_of_same_ref }))).transpose()
}

/// Moves the deadline of a build that has not started to at most 15 seconds from now, but only once.
/// `within_s` is the time allowed for its first status.
pub(crate) async fn await_merge(client: &impl Sql, build: &ExpectedBuild, within_s: i32) -> Result<(), DatabaseError> {
    statement!(
        AWAIT_MERGE = "
        UPDATE expected_builds
           SET has_awaited_merge = true,
               counted_from = greatest(counted_from, now() - greatest($3::integer - 15, 0) * interval '1 second')
         WHERE event_id = $1 AND endpoint_id = $2 AND (state = 'expected' AND NOT has_awaited_merge) IS TRUE"
    );
    client.run(&AWAIT_MERGE, &[&build.push.event_id, &build.endpoint_id, &within_s]).await.map(drop)
}

/// Records whether the pull request of a build has a conflict that can keep it from starting. Idempotent.
pub(crate) async fn record_conflict(
    client: &impl Sql,
    build: &ExpectedBuild,
    has_conflict: bool,
) -> Result<(), DatabaseError> {
    statement!(
        RECORD_CONFLICT = "UPDATE expected_builds SET has_conflict = $3 WHERE event_id = $1 AND endpoint_id = $2 AND has_conflict <> $3"
    );
    client.run(&RECORD_CONFLICT, &[&build.push.event_id, &build.endpoint_id, &has_conflict]).await.map(drop)
}
