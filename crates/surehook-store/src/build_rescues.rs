//! Reads and records the rescues of builds whose webhooks were withheld, and counts an endpoint's builds.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::build::rescue::Successor;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError, Plan, Sql};
use tokio_postgres::Row;
use utoipa::ToSchema;
use uuid::Uuid;

use super::build_reports::IS_PUSH_TO_REF;
use super::expected_builds::{ExpectedBuild, IS_CHECKED_HERE};
use super::statuses::read_state;

/// The most later updates of a ref that are read.
const LATER_MAX: u32 = 1_000;

/// An endpoint's pushes and pull requests within the retention period, by what became of their builds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
pub struct BuildCounts {
    /// Those that got a status.
    pub seen: i64,
    /// Those of `seen` whose webhook was sent by `if-missing`.
    pub rescued: i64,
    /// Those that became missing, even if they were built or dismissed later.
    pub missed: i64,
}

impl std::fmt::Display for BuildCounts {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} seen, {} rescued, {} missed", self.seen, self.rescued, self.missed)
    }
}

/// The stored facts that a rescue needs besides the build.
#[derive(Default)]
pub struct RescueFacts {
    /// The last read of its statuses failed.
    pub is_unreadable: bool,
    /// A build of its commit was rescued for another ref, which explains the commit's statuses.
    pub is_commit_rescued: bool,
    /// When the mirror last matched its upstream. `None` unless the repository is followed.
    pub fetched_at: Option<Timestamp>,
    /// No poll of it is requested or being retried.
    pub can_request_poll: bool,
}

pub async fn counts(client: &impl Sql, endpoint_id: Uuid) -> Result<BuildCounts, DatabaseError> {
    let sql = "
        SELECT count(started_at) AS seen,
               count(started_at) FILTER (WHERE rescued_at IS NOT NULL AND is_sent AND NOT was_missed) AS rescued,
               count(*) FILTER (WHERE was_missed OR state = 'missing') AS missed
          FROM expected_builds WHERE endpoint_id = $1";
    let row = client.query_one(sql, &[&endpoint_id]).await?;
    Ok(read_row!(row => BuildCounts { seen, rescued, missed }))
}

pub async fn facts(database: &Database, build: &ExpectedBuild) -> Result<RescueFacts, DatabaseError> {
    let sql = "
        SELECT forge_problem IS NOT NULL AS is_unreadable, m.last_success_at AS fetched_at,
               coalesce(m.signals = 0 AND m.failures = 0, false) AS can_request_poll,
               EXISTS (SELECT FROM expected_builds AS o
                        WHERE o.repository_id = b.repository_id AND o.endpoint_id = b.endpoint_id
                          AND o.started_at IS NOT NULL AND greatest(o.started_at, o.delivered_at) >= b.pushed_at
                          AND o.commit_sha = b.commit_sha AND o.rescued_at IS NOT NULL) AS is_commit_rescued
          FROM expected_builds AS b LEFT JOIN remotes AS m USING (repository_id)
         WHERE event_id = $1 AND endpoint_id = $2";
    let row = database.session().await?.query_opt(sql, &[&build.push.event_id, &build.endpoint_id]).await?;
    let Some(row) = row else { return Ok(RescueFacts::default()) };
    Ok(read_row!(row => RescueFacts { is_unreadable, is_commit_rescued, fetched_at, can_request_poll }))
}

/// The events that have updated the build's ref since, newest first. One has `None` if the endpoint expects no build of
/// it, or none yet.
pub async fn later_updates(
    database: &Database,
    build: &ExpectedBuild,
) -> Result<Vec<(Uuid, Option<Successor>)>, DatabaseError> {
    let sql = format!(
        "WITH later AS (
             SELECT event_id, row_number() OVER (ORDER BY padded_sequence DESC) AS rank FROM surehook_push_events
              WHERE $4::bigint > 0 AND {IS_PUSH_TO_REF} AND padded_sequence > lpad($4::bigint::text, 19, '0')
             UNION ALL
             SELECT c.event_id, row_number() OVER (ORDER BY c.updated_at DESC, c.created_at DESC)
               FROM pull_request_changes AS own JOIN pull_request_changes AS c USING (repository_id, ref)
              WHERE own.event_id = $5 AND c.change IN ('updated', 'resumed')
                AND (c.updated_at, c.created_at) > (own.updated_at, own.created_at)
         )
         SELECT l.event_id, b.state, e.reason
           FROM later AS l
           LEFT JOIN expected_builds AS b ON b.event_id = l.event_id AND b.endpoint_id = $6
           LEFT JOIN build_endings AS e ON e.event_id = l.event_id AND e.endpoint_id = $6
          ORDER BY l.rank LIMIT {LATER_MAX}"
    );
    let read = |row: &Row| -> Result<(Uuid, Option<Successor>), DatabaseError> {
        let event_id = row.try_get("event_id")?;
        if row.try_get::<_, Option<&str>>("state")?.is_none() {
            return Ok((event_id, None));
        }
        let ending = row.try_get::<_, Option<&str>>("reason")?.and_then(|reason| reason.parse().ok());
        Ok((event_id, Some(Successor::of(read_state(row)?, ending))))
    };
    let push = &build.push;
    let name = push.ref_name.as_bytes();
    let params: Params<'_> =
        &[&push.repository_id, &push.pushed_at, &name, &push.sequence, &push.event_id, &build.endpoint_id];
    Plan::Custom.query(database, &sql, params).await?.iter().map(read).collect()
}

/// Records a rescue and restarts the deadlines, in the transaction that queues the webhooks. Returns false if the build
/// has changed since it was read.
pub async fn start(transaction: &impl Sql, build: &ExpectedBuild) -> Result<bool, DatabaseError> {
    let sql = "UPDATE expected_builds SET rescued_at = clock_timestamp(), counted_from = clock_timestamp()
                WHERE event_id = $1 AND endpoint_id = $2 AND state = 'expected' AND NOT is_sent AND rescued_at IS NULL";
    Ok(transaction.execute(sql, &[&build.push.event_id, &build.endpoint_id]).await? == 1)
}

/// Forgets a rescue that has ended without a delivery. Idempotent.
pub async fn forget(database: &Database, build: &ExpectedBuild) -> Result<(), DatabaseError> {
    let sql = "UPDATE expected_builds SET rescued_at = NULL
                WHERE event_id = $1 AND endpoint_id = $2 AND rescued_at = $3 AND NOT is_sent";
    let params: Params<'_> = &[&build.push.event_id, &build.endpoint_id, &build.rescued_at];
    database.session().await?.execute(sql, params).await.map(drop)
}

/// The endpoint and event of each rescue on this storage's server that has not been delivered.
pub async fn unsent(database: &Database, storage_id: Uuid) -> Result<Vec<(Uuid, Uuid)>, DatabaseError> {
    let sql = format!(
        "SELECT b.endpoint_id, b.event_id FROM expected_builds AS b JOIN repositories AS r USING (repository_id)
          WHERE b.rescued_at IS NOT NULL AND NOT b.is_sent AND NOT b.was_missed AND {IS_CHECKED_HERE}"
    );
    let rows = database.session().await?.query(&sql, &[&storage_id]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
