//! Schedules the reads of forges for expected builds, and stores the statuses that they find.

use std::collections::BTreeSet;

use jiff::Timestamp;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::builds::status::StatusOrigin;
use surehook_core::model::builds::{BuildPolicy, BuildTarget};
use surehook_core::model::forges::ForgeError;
use surehook_core::model::forges::schedule::Work;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{
    Database, DatabaseError, Fragment, Plan, RunStatement as _, Sql, Statement, fragment, read_row, statement,
};
use surehook_store::forges::schedule;
use tokio_postgres::Row;
use uuid::Uuid;

use super::deadline_checks::{GAP_MAX_S, RESTARTS_MAX};
use super::events::IS_PUSH_TO_REF;
use super::expected::{self, BUILD_COLUMNS, ExpectedBuild, IS_CHECKED_HERE, IS_OPEN};
use super::pull_request_changes;
use super::status_reads::{self, ForgeSource};
use super::statuses::NewStatus;

const DUE_MAX: u32 = 1_000;
/// With the checks that follow a read, an alert ends within about a minute of its repair, and after an hour within ten.
const LATE_NEW_S: u32 = 30;
const LATE_OLD_S: u32 = 9 * 60;
/// This keeps the further reads of a connection's new late builds below 240 an hour, and those of its old ones too.
const LATE_EACH_S: u32 = 15;
/// The most later pushes whose commits are read before a build becomes missing.
const LATER_PUSHES_MAX: u32 = 20;
/// The builds `b` of the repositories of connections, with their next deadline as `t.due_at`.
const ON_FORGES: Fragment = fragment!(include_str!("forge_statuses_on_forges.sql"));
/// Whether a deadline in [`ON_FORGES`] has passed, and the forge has not been read since.
const IS_UNDECIDED: &str = "coalesce(b.state IN ('expected', 'running') AND t.due_at <= now()
    AND t.due_at > coalesce(b.forge_read_at, '-infinity'), false)";
/// Whether the deadline of a row of `expected_builds` starts again, because its last read found the forge unavailable.
/// It needs `{RESTARTS_MAX}`.
const RESTARTS_DEADLINE: &str =
    "forge_problem = 'unreachable' AND state IN ('expected', 'running') AND interruptions < {RESTARTS_MAX}";

/// A build whose statuses should be read now.
pub struct DueRead {
    pub build: ExpectedBuild,
    pub(crate) source: ForgeSource,
    /// Whether the build becomes missing unless this read finds a status.
    pub is_deciding: bool,
    /// Whether a rescue waits for the statuses of the commits around it.
    pub is_evidence_requested: bool,
    pub as_of: Timestamp,
}

/// The overdue builds of one connection that cannot be decided.
pub(crate) struct Undecided {
    pub(crate) connection_id: Uuid,
    pub(crate) builds: i64,
    /// The first of their repositories, by name.
    pub(crate) repository: String,
    pub(crate) is_rejected: bool,
    pub(crate) error: Option<String>,
    pub(crate) cause: Cause,
    /// The repositories whose statuses the forge refuses to show.
    pub(crate) rejected_repositories: Vec<String>,
}

/// A status from a forge, dated by the database's clock.
pub struct ReadStatus<'a> {
    pub status: NewStatus<'a>,
    /// Its id in the forge, a space, and whatever changes with its state.
    pub key: &'a str,
    pub created_at: Timestamp,
    pub origin: StatusOrigin,
}

/// The reads that are due on this storage's server, deciding ones first.
pub async fn due(
    database: &Database,
    storage_id: Uuid,
    policies: &[BuildPolicy],
) -> Result<Vec<DueRead>, DatabaseError> {
    statement! {
        fn list_due_reads(work: Work) = include_str!("forge_statuses_due.sql"),
            BUILD_COLUMNS, IS_UNDECIDED, ON_FORGES, IS_OPEN, IS_CHECKED_HERE, DUE_MAX, LATE_NEW_S, LATE_OLD_S,
            LATE_EACH_S,
            INTERVAL = schedule::interval(work, "extract(epoch FROM t.age)"),
            BACKOFF_MAX_S = work.rules().backoff_max.as_secs(),
            URGENT_AFTER_S = work.rules().overdue_after.as_secs() / 2;
        shapes = [list_due_reads(Work::StatusRead)];
    }
    let read = |row: &Row| -> Result<DueRead, DatabaseError> {
        let build = expected::from_row(row)?;
        let name = build.repository.clone();
        let source = read_row!(row => ForgeSource { repository_id, connection_id, upstream_id; name });
        Ok(read_row!(row => DueRead { is_deciding, is_evidence_requested, as_of; build, source }))
    };
    query(database, &list_due_reads(Work::StatusRead), &storage_id, policies).await?.iter().map(read).collect()
}

/// The connections with builds whose deciding read is overdue, also counted from a change of the connection.
/// Repositories that a working listing lacks are left out, because they have their own alert.
pub(crate) async fn undecided(database: &Database, policies: &[BuildPolicy]) -> Result<Vec<Undecided>, DatabaseError> {
    let grace_s = Work::StatusRead.rules().overdue_after.as_secs_f64();
    statement!(
        LIST_UNDECIDED = include_str!("forge_statuses_undecided.sql"),
        ON_FORGES,
        IS_OPEN,
        IS_UNDECIDED,
        GAP_MAX_S
    );
    let read = |row: &Row| -> Result<Undecided, DatabaseError> {
        Ok(read_row!(row => Undecided {
            connection_id, builds, repository, is_rejected, error, rejected_repositories;
            cause: row.try_get::<_, Option<&str>>("cause")?.map(Cause::parse).unwrap_or_default(),
        }))
    };
    query(database, &LIST_UNDECIDED, &grace_s, policies).await?.iter().map(read).collect()
}

/// The commits of the newest pushes to the same ref that followed this one, newest first.
pub(crate) async fn later_commits(database: &Database, push: &BuildTarget) -> Result<Vec<String>, DatabaseError> {
    if push.is_pull_request() {
        return pull_request_changes::later_heads(database, push, LATER_PUSHES_MAX.into()).await;
    }
    // `ids[1]` is the ref's new value, which is all zeros for a deletion. `ids[2]` is the head commit.
    statement!(
        LIST_LATER_COMMITS = "
        SELECT coalesce(ids[2], ids[1]) AS sha
          FROM (SELECT surehook_push_commits(payload, 64) AS ids FROM surehook_push_events
                 WHERE {IS_PUSH_TO_REF}
                 ORDER BY created_at DESC LIMIT {LATER_PUSHES_MAX}) AS e
         WHERE coalesce(ids[2], ids[1]) ~ '^([0-9a-f]{40}|[0-9a-f]{64})$' AND ids[1] ~ '[^0]'",
        IS_PUSH_TO_REF,
        LATER_PUSHES_MAX
    );
    let name = push.ref_name.as_bytes();
    let rows =
        fetch_planned(Plan::Indexed, database, &LIST_LATER_COMMITS, &[&push.repository_id, &push.pushed_at, &name])
            .await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Stores those statuses that are new, in this order. They appear together, so that no result is seen without the
/// pending statuses beside it. A pending run is not new if a concurrent read has already stored its result.
pub async fn insert(database: &Database, repository_id: Uuid, new: &[ReadStatus<'_>]) -> Result<(), DatabaseError> {
    if new.is_empty() {
        return Ok(());
    }
    statement!(INSERT_NEW_STATUSES = include_str!("forge_statuses_insert.sql"));
    let shas = Vec::from_iter(new.iter().map(|new| new.status.sha));
    let states = Vec::from_iter(new.iter().map(|new| <&str>::from(new.status.state)));
    let contexts = Vec::from_iter(new.iter().map(|new| new.status.context));
    let descriptions = Vec::from_iter(new.iter().map(|new| new.status.description));
    let urls = Vec::from_iter(new.iter().map(|new| new.status.target_url));
    let creators = Vec::from_iter(new.iter().map(|new| new.status.creator));
    let keys = Vec::from_iter(new.iter().map(|new| new.key));
    let times = Vec::from_iter(new.iter().map(|new| new.created_at));
    let skipped = Vec::from_iter(new.iter().map(|new| new.origin.is_skipped));
    let params: Params<'_> =
        &[&repository_id, &shas, &states, &contexts, &descriptions, &urls, &creators, &keys, &times, &skipped];
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    // Otherwise two concurrent reads would both find a status new.
    let lock_name = format!("statuses of {repository_id}");
    statement!(LOCK_STATUSES = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))");
    transaction.run(&LOCK_STATUSES, &[&lock_name]).await?;
    transaction.run(&INSERT_NEW_STATUSES, params).await?;
    clear_start_failures(&transaction, repository_id, new).await?;
    save_origins(&transaction, repository_id, new).await?;
    transaction.commit().await
}

/// Sets the origin of every stored state of these runs, also of one that was read before its origin was known.
async fn save_origins(client: &impl Sql, repository_id: Uuid, read: &[ReadStatus<'_>]) -> Result<(), DatabaseError> {
    let runs = Vec::from_iter(read.iter().filter(|read| read.origin.run_id.is_some()));
    if runs.is_empty() {
        return Ok(());
    }
    statement!(SAVE_ORIGINS = include_str!("forge_statuses_save_origins.sql"));
    let shas = Vec::from_iter(runs.iter().map(|run| run.status.sha));
    let contexts = Vec::from_iter(runs.iter().map(|run| run.status.context));
    let sources = Vec::from_iter(runs.iter().map(|run| run.origin.source.as_str()));
    let suite_ids = Vec::from_iter(runs.iter().map(|run| run.origin.suite_id));
    let run_ids = Vec::from_iter(runs.iter().map(|run| run.origin.run_id));
    let branches = Vec::from_iter(runs.iter().map(|run| run.origin.branch.as_deref()));
    let times = Vec::from_iter(runs.iter().map(|run| run.origin.started_at));
    let triggers = Vec::from_iter(runs.iter().map(|run| run.origin.trigger.map(<&str>::from)));
    let incidental = Vec::from_iter(runs.iter().map(|run| run.origin.is_incidental));
    let failures = Vec::from_iter(runs.iter().map(|run| run.origin.start_failure.map(<&str>::from)));
    let events = Vec::from_iter(runs.iter().map(|run| run.origin.event.as_deref()));
    let paths = Vec::from_iter(runs.iter().map(|run| run.origin.path.as_deref()));
    let parent_ids = Vec::from_iter(runs.iter().map(|run| run.origin.parent_run_id));
    let caveats = Vec::from_iter(runs.iter().map(|run| run.origin.caveat.map(<&str>::from)));
    let unstarted_jobs =
        Vec::from_iter(runs.iter().map(|run| serde_json::json!(run.origin.unstarted_jobs).to_string()));
    let params: Params<'_> = &[
        &repository_id,
        &shas,
        &contexts,
        &sources,
        &suite_ids,
        &run_ids,
        &branches,
        &times,
        &triggers,
        &incidental,
        &failures,
        &events,
        &paths,
        &parent_ids,
        &caveats,
        &unstarted_jobs,
    ];
    client.run(&SAVE_ORIGINS, params).await.map(drop)
}

/// Ends the start failure of the jobs that a rerun has replaced.
async fn clear_start_failures(
    client: &impl Sql,
    repository_id: Uuid,
    read: &[ReadStatus<'_>],
) -> Result<(), DatabaseError> {
    let started = read.iter().filter(|read| read.origin.start_failure.is_none());
    let suites = BTreeSet::from_iter(started.filter_map(|read| Some((read.status.sha, read.origin.suite_id?))));
    if suites.is_empty() {
        return Ok(());
    }
    statement!(CLEAR_START_FAILURES = include_str!("forge_statuses_clear_start_failures.sql"));
    let (shas, suite_ids): (Vec<&str>, Vec<i64>) = suites.into_iter().unzip();
    client.run(&CLEAR_START_FAILURES, &[&repository_id, &shas, &suite_ids]).await.map(drop)
}

/// Records a successful read. After an outage of the forge the deadline starts again, because the CI server could not
/// report either.
pub(crate) async fn record_read(
    database: &Database,
    read: &DueRead,
    is_running: bool,
    note: Option<&str>,
) -> Result<(), DatabaseError> {
    statement!(
        RECORD_READ = "
        UPDATE expected_builds
           SET forge_read_at = $3, forge_tried_at = clock_timestamp(), forge_problem = NULL, forge_error = $4,
               forge_is_running = $5,
               counted_from = CASE WHEN {RESTARTS_DEADLINE} THEN now() ELSE counted_from END,
               interruptions = interruptions + CASE WHEN {RESTARTS_DEADLINE} THEN 1 ELSE 0 END
         WHERE event_id = $1 AND endpoint_id = $2",
        RESTARTS_DEADLINE,
        RESTARTS_MAX
    );
    let params: Params<'_> = &[&read.build.push.event_id, &read.build.endpoint_id, &read.as_of, &note, &is_running];
    database.session().await?.run(&RECORD_READ, params).await.map(drop)
}

/// Records failed reads, unless the connection was changed after they started.
pub(crate) async fn record_failure(
    database: &Database,
    reads: &[DueRead],
    error: &ForgeError,
) -> Result<(), DatabaseError> {
    statement!(
        RECORD_FAILED_READS = "
        UPDATE expected_builds
           SET forge_tried_at = clock_timestamp(), forge_problem = $3, forge_error = $4, forge_error_cause = $6
         WHERE (event_id, endpoint_id) IN (
               SELECT n.event_id, n.endpoint_id FROM unnest($1::uuid[], $2::uuid[]) AS n (event_id, endpoint_id))
           AND coalesce(forge_tried_at <= $5, true)"
    );
    let problem = match error {
        ForgeError::Unreachable(_) => "unreachable",
        ForgeError::RateLimited(_) => "rate_limited",
        ForgeError::Rejected(_) | ForgeError::NotFound(_) => "rejected",
    };
    let events = Vec::from_iter(reads.iter().map(|read| read.build.push.event_id));
    let endpoints = Vec::from_iter(reads.iter().map(|read| read.build.endpoint_id));
    let message = error.to_string();
    let cause = error.cause().to_string();
    let as_of = reads.first().map(|read| read.as_of);
    database
        .session()
        .await?
        .run(&RECORD_FAILED_READS, &[&events, &endpoints, &problem, &message, &as_of, &cause])
        .await
        .map(drop)
}

/// Forgets the failed reads of a connection whose settings have changed, and requests them again.
pub(crate) async fn retry_failed(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        CLEAR_FAILED_READS = include_str!("forge_statuses_clear_failures.sql"),
        RESTARTS_DEADLINE,
        IS_OPEN,
        RESTARTS_MAX
    );
    for row in client.fetch_all(&CLEAR_FAILED_READS, &[&connection_id]).await? {
        status_reads::request(client, row.try_get(0)?, row.try_get(1)?).await?;
    }
    Ok(())
}

/// Runs a query over [`ON_FORGES`].
async fn query(
    database: &Database,
    statement: &Statement,
    first: &(dyn tokio_postgres::types::ToSql + Sync),
    policies: &[BuildPolicy],
) -> Result<Vec<Row>, DatabaseError> {
    let ids = Vec::from_iter(policies.iter().map(|policy| policy.endpoint_id));
    let within = Vec::from_iter(policies.iter().map(BuildPolicy::within_s));
    let result = Vec::from_iter(policies.iter().map(|policy| policy.expect_result_within_s));
    let updated = Vec::from_iter(policies.iter().map(|policy| policy.updated_at));
    fetch_planned(Plan::Custom, database, statement, &[first, &ids, &within, &result, &updated]).await
}
