//! Schedules the reads of forges for expected builds, and stores the statuses that they find.

use jiff::Timestamp;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::builds::BuildTarget;
use surehook_core::model::builds::status::StatusOrigin;
use surehook_core::model::forges::ForgeError;
use surehook_core::model::forges::schedule::Work;
use surehook_outbox::internal::endpoints::BuildDeadline;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError, Plan, Sql};
use tokio_postgres::Row;
use uuid::Uuid;

use super::deadline_checks::{GAP_MAX_S, RESTARTS_MAX};
use super::expected::{self, ExpectedBuild, IS_CHECKED_HERE, IS_OPEN};
use super::facts::IS_PUSH_TO_REF;
use super::pull_request_changes;
use super::status_reads::{self, ForgeSource};
use super::statuses::NewStatus;
use crate::forges::schedule;

const DUE_MAX: u32 = 1_000;
/// The most later pushes whose commits are read before a build becomes missing.
const LATER_PUSHES_MAX: u32 = 20;
/// The builds of the repositories of connections, with their next deadline as `t.due_at`. `$2` to `$5` are the limits.
const ON_FORGES: &str = "expected_builds AS b JOIN repositories AS r USING (repository_id)
    JOIN remotes AS m ON m.repository_id = b.repository_id AND m.connection_id IS NOT NULL
    JOIN unnest($2::uuid[], $3::integer[], $4::integer[], $5::timestamptz[]) AS d (endpoint_id, within_s, result_within_s, updated_at)
         USING (endpoint_id),
    LATERAL (SELECT b.counted_from + least(CASE WHEN b.started_at IS NULL THEN d.within_s END, d.result_within_s) * interval '1 second' AS due_at,
                    b.forge_tried_at - b.delivered_at AS age) AS t";
/// Whether a deadline has passed, and the forge has not been read since.
const IS_UNDECIDED: &str = "coalesce(b.state IN ('expected', 'running') AND t.due_at <= now() AND t.due_at > coalesce(b.forge_read_at, '-infinity'), false)";
/// Whether an awaited build's last read found the forge unavailable.
const FOLLOWS_OUTAGE: &str = "forge_problem = 'unreachable' AND state IN ('expected', 'running')";

/// A build whose statuses should be read now.
pub struct DueRead {
    pub build: ExpectedBuild,
    pub source: ForgeSource,
    /// Whether the build becomes missing unless this read finds a status.
    pub is_deciding: bool,
    /// Whether a rescue waits for the statuses of the commits around it.
    pub is_evidence_requested: bool,
    pub as_of: Timestamp,
}

/// The overdue builds of one connection that cannot be decided.
pub struct Undecided {
    pub connection_id: Uuid,
    pub builds: i64,
    /// The first of their repositories, by name.
    pub repository: String,
    pub is_rejected: bool,
    pub error: Option<String>,
    pub cause: Cause,
    /// The repositories whose statuses the forge refuses to show.
    pub rejected_repositories: Vec<String>,
}

/// A status from a forge, dated by the database's clock.
pub struct ReadStatus<'a> {
    pub status: NewStatus<'a>,
    /// Its id in the forge, a space, and whatever changes with its state.
    pub key: &'a str,
    pub created_at: Timestamp,
    pub origin: StatusOrigin,
}

/// The reads that are due on this storage's server, deciding ones first. Of those, the ones that are halfway to an alert
/// come first, because a slow forge lets a run make only a few reads.
///
/// A build is read at its deadline, and a minute after its delivery. The wait then doubles up to 10 minutes, and is later a
/// sixth of the build's age. The order is otherwise random, so that no failing commit can hold back the others.
/// A finished build is read once more after the deadline for its result, in case a further stage has started.
pub async fn due(
    database: &Database,
    storage_id: Uuid,
    deadlines: &[BuildDeadline],
) -> Result<Vec<DueRead>, DatabaseError> {
    let interval = schedule::interval(Work::StatusRead, "extract(epoch FROM t.age)");
    let backoff_max_s = Work::StatusRead.rules().backoff_max.as_secs();
    let urgent_after_s = Work::StatusRead.rules().overdue_after.as_secs() / 2;
    let sql = format!(
        "SELECT b.endpoint_id, b.event_id, b.delivery_id, b.repository_id, b.ref, b.after_sha, b.commit_sha,
                b.sequence, b.pushed_at, b.delivered_at, b.state, b.started_at, b.counted_from, b.interruptions,
                b.forge_read_at, b.forge_error, b.is_sent, b.rescued_at, b.rescue_obstacle, r.name AS repository,
                true AS is_on_forge, m.connection_id, m.upstream_id, now() AS as_of,
                {IS_UNDECIDED} AS is_deciding, b.is_evidence_requested
           FROM {ON_FORGES}
          WHERE ({IS_OPEN} OR b.forge_is_running AND b.delivered_at > now() - interval '1 day'
                 OR b.state = 'finished' AND t.due_at > b.forge_read_at AND t.due_at <= now()
                    AND b.delivered_at > now() - interval '1 day' - (SELECT max(s) FROM unnest($4::integer[]) AS s) * interval '1 second')
            AND {IS_CHECKED_HERE} AND now() >= CASE
                WHEN {IS_UNDECIDED} AND b.forge_problem IS NULL THEN t.due_at
                WHEN {IS_UNDECIDED} THEN b.forge_tried_at + least(b.forge_tried_at - t.due_at, interval '{backoff_max_s} seconds')
                WHEN b.is_evidence_requested AND b.forge_problem IS NULL THEN now()
                WHEN b.is_evidence_requested THEN b.forge_tried_at + interval '{backoff_max_s} seconds'
                WHEN b.forge_tried_at IS NULL THEN b.delivered_at + interval '1 minute'
                ELSE b.forge_tried_at + greatest({interval}, t.age / 6) END
          ORDER BY is_deciding DESC,
                   ({IS_UNDECIDED} AND b.forge_problem IS NULL AND t.due_at < now() - interval '{urgent_after_s} seconds') DESC,
                   b.is_evidence_requested DESC, random() LIMIT {DUE_MAX}"
    );
    let read = |row: &Row| -> Result<DueRead, DatabaseError> {
        let build = expected::from_row(row)?;
        let name = build.repository.clone();
        let source = read_row!(row => ForgeSource { repository_id, connection_id, upstream_id; name });
        Ok(read_row!(row => DueRead { is_deciding, is_evidence_requested, as_of; build, source }))
    };
    query(database, &sql, &storage_id, deadlines).await?.iter().map(read).collect()
}

/// The connections with builds whose deciding read is overdue, also counted from a change of the connection.
/// Repositories that a working listing lacks are left out, because they have their own alert.
pub async fn undecided(database: &Database, deadlines: &[BuildDeadline]) -> Result<Vec<Undecided>, DatabaseError> {
    let grace_s = Work::StatusRead.rules().overdue_after.as_secs_f64();
    // Without a running check, the deadlines are about to start again.
    let sql = format!(
        "SELECT f.connection_id, count(*) AS builds, min(r.name) AS repository,
                coalesce(bool_or(b.forge_problem = 'rejected'), false) AS is_rejected,
                (array_agg(b.forge_error ORDER BY b.forge_tried_at DESC) FILTER (WHERE b.forge_problem IS NOT NULL))[1] AS error,
                (array_agg(b.forge_error_cause ORDER BY b.forge_tried_at DESC) FILTER (WHERE b.forge_problem IS NOT NULL))[1] AS cause,
                coalesce(array_agg(DISTINCT r.name) FILTER (WHERE b.forge_problem = 'rejected'), '{{}}') AS rejected_repositories
           FROM {ON_FORGES}, forges AS f
          WHERE {IS_OPEN} AND {IS_UNDECIDED} AND f.connection_id = m.connection_id
            AND (f.paused OR m.stopped IS NULL AND (f.missing = 0 OR b.forge_problem IS DISTINCT FROM 'rejected'))
            AND greatest(t.due_at, d.updated_at, CASE WHEN b.forge_problem IS NULL THEN b.forge_tried_at END)
                <= now() - make_interval(secs => $1)
            AND EXISTS (SELECT FROM build_checks WHERE alive_at > now() - interval '{GAP_MAX_S} seconds')
          GROUP BY f.connection_id"
    );
    let read = |row: &Row| -> Result<Undecided, DatabaseError> {
        Ok(read_row!(row => Undecided {
            connection_id, builds, repository, is_rejected, error, rejected_repositories;
            cause: row.try_get::<_, Option<&str>>("cause")?.map(Cause::parse).unwrap_or_default(),
        }))
    };
    query(database, &sql, &grace_s, deadlines).await?.iter().map(read).collect()
}

/// The commits of the newest pushes to the same ref that followed this one, newest first.
pub async fn later_commits(database: &Database, push: &BuildTarget) -> Result<Vec<String>, DatabaseError> {
    if push.is_pull_request() {
        return pull_request_changes::later_heads(database, push, LATER_PUSHES_MAX.into()).await;
    }
    let sql = format!(
        "SELECT coalesce(ids[2], ids[1]) AS sha
           FROM (SELECT surehook_push_commits(payload, 64) AS ids FROM surehook_push_events
                  WHERE {IS_PUSH_TO_REF}
                  ORDER BY created_at DESC LIMIT {LATER_PUSHES_MAX}) AS e
          WHERE coalesce(ids[2], ids[1]) ~ '^([0-9a-f]{{40}}|[0-9a-f]{{64}})$' AND ids[1] ~ '[^0]'"
    );
    let name = push.ref_name.as_bytes();
    let rows = Plan::Indexed.query(database, &sql, &[&push.repository_id, &push.pushed_at, &name]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Stores those statuses that are new, in this order. They appear together, so that no result is seen without the
/// pending statuses beside it. A pending run is not new if a concurrent read has already stored its result.
pub async fn insert(database: &Database, repository_id: Uuid, new: &[ReadStatus<'_>]) -> Result<(), DatabaseError> {
    if new.is_empty() {
        return Ok(());
    }
    let sql = "
        INSERT INTO commit_statuses (repository_id, sha, state, context, description, target_url, creator, forge_key, created_at, is_skipped)
        SELECT $1::uuid, sha, state, context, description, target_url, creator, forge_key, least(created_at, clock_timestamp()),
               is_skipped
          FROM unnest($2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::timestamptz[], $10::boolean[])
               WITH ORDINALITY AS n (sha, state, context, description, target_url, creator, forge_key, created_at, is_skipped, rank)
         WHERE NOT EXISTS (SELECT FROM commit_statuses AS s
                            WHERE s.repository_id = $1 AND s.sha = n.sha AND s.context = n.context
                              AND (s.forge_key = n.forge_key
                                   OR n.state = 'pending' AND s.state <> 'pending' AND s.created_at >= n.created_at
                                      AND split_part(s.forge_key, ' ', 1) = split_part(n.forge_key, ' ', 1)))
         ORDER BY rank";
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
    transaction.execute("SELECT pg_advisory_xact_lock(hashtextextended($1, 0))", &[&lock_name]).await?;
    transaction.execute(sql, params).await?;
    save_origins(&transaction, repository_id, new).await?;
    transaction.commit().await
}

/// Sets the origin of every stored state of these runs, also of one that was read before its origin was known.
async fn save_origins(client: &impl Sql, repository_id: Uuid, read: &[ReadStatus<'_>]) -> Result<(), DatabaseError> {
    let runs = Vec::from_iter(read.iter().filter(|read| read.origin.run_id.is_some()));
    if runs.is_empty() {
        return Ok(());
    }
    let sql = "
        INSERT INTO status_origins AS o (status_id, source, suite_id, run_id, branch, started_at, trigger)
        SELECT DISTINCT ON (s.status_id) s.status_id, n.source, n.suite_id, n.run_id, n.branch, n.started_at, n.trigger
          FROM unnest($2::text[], $3::text[], $4::text[], $5::bigint[], $6::bigint[], $7::text[], $8::timestamptz[], $9::text[])
               AS n (sha, context, source, suite_id, run_id, branch, started_at, trigger)
          JOIN commit_statuses AS s
            ON s.repository_id = $1 AND s.sha = n.sha AND s.context = n.context AND split_part(s.forge_key, ' ', 1) = n.run_id::text
         ORDER BY s.status_id
            ON CONFLICT (status_id) DO UPDATE
           SET source = excluded.source, suite_id = excluded.suite_id, branch = excluded.branch, trigger = excluded.trigger
         WHERE (o.source, o.suite_id, o.branch, o.trigger)
               IS DISTINCT FROM (excluded.source, excluded.suite_id, excluded.branch, excluded.trigger)";
    let shas = Vec::from_iter(runs.iter().map(|run| run.status.sha));
    let contexts = Vec::from_iter(runs.iter().map(|run| run.status.context));
    let sources = Vec::from_iter(runs.iter().map(|run| run.origin.source.as_str()));
    let suite_ids = Vec::from_iter(runs.iter().map(|run| run.origin.suite_id));
    let run_ids = Vec::from_iter(runs.iter().map(|run| run.origin.run_id));
    let branches = Vec::from_iter(runs.iter().map(|run| run.origin.branch.as_deref()));
    let times = Vec::from_iter(runs.iter().map(|run| run.origin.started_at));
    let triggers = Vec::from_iter(runs.iter().map(|run| run.origin.trigger.map(<&str>::from)));
    let params: Params<'_> =
        &[&repository_id, &shas, &contexts, &sources, &suite_ids, &run_ids, &branches, &times, &triggers];
    client.execute(sql, params).await.map(drop)
}

/// Records a successful read. After an outage of the forge the deadline starts again, because the CI server could not
/// report either.
pub async fn record_read(
    database: &Database,
    read: &DueRead,
    is_running: bool,
    note: Option<&str>,
) -> Result<(), DatabaseError> {
    let restarts = format!("{FOLLOWS_OUTAGE} AND interruptions < {RESTARTS_MAX}");
    let sql = format!(
        "UPDATE expected_builds
            SET forge_read_at = $3, forge_tried_at = clock_timestamp(), forge_problem = NULL, forge_error = $4, forge_is_running = $5,
                counted_from = CASE WHEN {restarts} THEN now() ELSE counted_from END,
                interruptions = interruptions + CASE WHEN {restarts} THEN 1 ELSE 0 END
          WHERE event_id = $1 AND endpoint_id = $2"
    );
    let params: Params<'_> = &[&read.build.push.event_id, &read.build.endpoint_id, &read.as_of, &note, &is_running];
    database.session().await?.execute(&sql, params).await.map(drop)
}

/// Records failed reads, unless the connection was changed after they started.
pub async fn record_failure(database: &Database, reads: &[DueRead], error: &ForgeError) -> Result<(), DatabaseError> {
    let sql = "UPDATE expected_builds SET forge_tried_at = clock_timestamp(), forge_problem = $3, forge_error = $4, forge_error_cause = $6
                WHERE (event_id, endpoint_id) IN (
                      SELECT n.event_id, n.endpoint_id FROM unnest($1::uuid[], $2::uuid[]) AS n (event_id, endpoint_id))
                  AND coalesce(forge_tried_at <= $5, true)";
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
    database.session().await?.execute(sql, &[&events, &endpoints, &problem, &message, &as_of, &cause]).await.map(drop)
}

/// Forgets the failed reads of a connection whose settings have changed, and requests them again.
pub async fn retry_failed(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    let restarts = format!("{FOLLOWS_OUTAGE} AND interruptions < {RESTARTS_MAX}");
    let sql = format!(
        "WITH cleared AS (
             UPDATE expected_builds AS b
                SET forge_tried_at = clock_timestamp(), forge_problem = NULL, forge_error = NULL,
                    counted_from = CASE WHEN {restarts} THEN now() ELSE counted_from END,
                    interruptions = interruptions + CASE WHEN {restarts} THEN 1 ELSE 0 END
              WHERE {IS_OPEN} AND b.forge_error IS NOT NULL
                AND b.repository_id IN (SELECT repository_id FROM remotes WHERE connection_id = $1)
             RETURNING repository_id, commit_sha
         )
         SELECT DISTINCT repository_id, commit_sha FROM cleared ORDER BY 1, 2"
    );
    for row in client.query(&sql, &[&connection_id]).await? {
        status_reads::request(client, row.try_get(0)?, row.try_get(1)?).await?;
    }
    Ok(())
}

/// Runs a query over [`ON_FORGES`].
async fn query(
    database: &Database,
    sql: &str,
    first: &(dyn tokio_postgres::types::ToSql + Sync),
    deadlines: &[BuildDeadline],
) -> Result<Vec<Row>, DatabaseError> {
    let ids = Vec::from_iter(deadlines.iter().map(|deadline| deadline.endpoint_id));
    let within = Vec::from_iter(deadlines.iter().map(|deadline| deadline.within_s));
    let result = Vec::from_iter(deadlines.iter().map(|deadline| deadline.result_within_s));
    let updated = Vec::from_iter(deadlines.iter().map(|deadline| deadline.updated_at));
    Plan::Custom.query(database, sql, &[first, &ids, &within, &result, &updated]).await
}
