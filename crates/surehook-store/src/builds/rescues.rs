//! Reads and records the rescues of builds whose webhooks were withheld, and counts an endpoint's builds.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::builds::{BuildTarget, Update};
use surehook_outbox::internal::read_row;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError, Plan, Sql};
use utoipa::ToSchema;
use uuid::Uuid;

use super::expected::{ExpectedBuild, IS_CHECKED_HERE};
use super::facts;
use crate::forges::remotes::poll_periods;

/// A build that has a status was started by `if-missing`.
pub(super) const IS_RESCUED: &str = "rescued_at IS NOT NULL AND is_sent AND NOT was_missed";

/// Pushes and pull requests, by what became of their builds.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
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

/// What surehook has read about a build's repository, and how far the other updates of its commit are.
#[derive(Default)]
pub struct RescueState {
    /// When the statuses around it were last read from the forge, with no failure and no push since.
    pub evidence_read_at: Option<Timestamp>,
    /// Its check runs cannot be read, or its repository is followed without a forge connection.
    pub has_unread_source: bool,
    /// Another update of its commit has neither a status nor reached its deadline.
    pub has_awaited_sibling: bool,
    /// When another update of its commit was rescued, after this one's deadline.
    pub sibling_rescued_at: Option<Timestamp>,
    /// When the mirror last matched its upstream. `None` unless the repository is followed.
    pub fetched_at: Option<Timestamp>,
    /// No poll of it is requested or being retried.
    pub can_request_poll: bool,
}

/// A commit that a CI server has built in time.
pub struct BuiltCommit {
    pub repository: String,
    pub was_rescued: bool,
}

/// The commits among an endpoint's latest `count` builds whose webhooks were withheld, newest first. Omits those that only
/// the build of a later commit covers.
pub async fn latest_built_commits(
    client: &impl Sql,
    endpoint_id: Uuid,
    count: usize,
) -> Result<Vec<BuiltCommit>, DatabaseError> {
    // The condition on `after_sha` matches a partial index.
    let sql = format!(
        "SELECT r.name AS repository, bool_or(b.is_sent) AS was_rescued
           FROM (SELECT repository_id, commit_sha, decided_by, pushed_at, started_at, rescued_at, is_sent, was_missed
                   FROM expected_builds
                  WHERE endpoint_id = $1 AND after_sha <> ''
                  ORDER BY delivered_at DESC LIMIT {count}) AS b
           JOIN repositories AS r USING (repository_id)
          WHERE b.started_at IS NOT NULL AND NOT b.was_missed AND r.state <> 'deleted'
            AND CASE WHEN b.is_sent THEN b.rescued_at IS NOT NULL ELSE b.decided_by = b.commit_sha END
          GROUP BY r.name, b.commit_sha
          ORDER BY min(b.pushed_at) DESC"
    );
    let rows = client.query(&sql, &[&endpoint_id]).await?;
    rows.iter().map(|row| Ok(read_row!(row => BuiltCommit { repository, was_rescued }))).collect()
}

/// Counts an endpoint's builds within the retention period.
pub async fn counts(client: &impl Sql, endpoint_id: Uuid) -> Result<BuildCounts, DatabaseError> {
    count_where(client, "endpoint_id = $1", &[&endpoint_id]).await
}

/// Counts the builds whose webhooks were delivered or withheld in the last `period_s` seconds.
pub async fn recent_counts(
    client: &impl Sql,
    period_s: i32,
    endpoint_id: Option<Uuid>,
) -> Result<BuildCounts, DatabaseError> {
    let condition =
        "delivered_at > now() - $1::integer * interval '1 second' AND ($2::uuid IS NULL OR endpoint_id = $2)";
    count_where(client, condition, &[&period_s, &endpoint_id]).await
}

/// The event and endpoint of each build of these events that counts as rescued once it has a status.
pub async fn rescued(database: &Database, event_ids: &[Uuid]) -> Result<Vec<(Uuid, Uuid)>, DatabaseError> {
    let sql = format!("SELECT event_id, endpoint_id FROM expected_builds WHERE event_id = ANY ($1) AND {IS_RESCUED}");
    let rows = Plan::Indexed.query(database, &sql, &[&event_ids]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

async fn count_where(client: &impl Sql, condition: &str, params: Params<'_>) -> Result<BuildCounts, DatabaseError> {
    let sql = format!(
        "SELECT count(started_at) AS seen, count(started_at) FILTER (WHERE {IS_RESCUED}) AS rescued,
                count(*) FILTER (WHERE was_missed OR state = 'missing') AS missed
           FROM expected_builds WHERE {condition}"
    );
    let row = client.query_one(&sql, params).await?;
    Ok(read_row!(row => BuildCounts { seen, rescued, missed }))
}

/// `within_s` is the endpoint's deadline for a first status.
pub async fn state(database: &Database, build: &ExpectedBuild, within_s: i32) -> Result<RescueState, DatabaseError> {
    let siblings = "expected_builds AS o WHERE o.repository_id = b.repository_id AND o.endpoint_id = b.endpoint_id
        AND o.commit_sha = b.commit_sha AND o.ref <> b.ref";
    let within = "$3::integer * interval '1 second'";
    // Each condition on the state matches a partial index.
    let sql = format!(
        "SELECT CASE WHEN b.forge_problem IS NULL AND b.evidence_read_at >= coalesce(r.last_pushed_at, b.pushed_at)
                     THEN b.evidence_read_at END AS evidence_read_at,
                b.forge_problem IS NULL AND b.forge_error IS NOT NULL
                    OR m.repository_id IS NOT NULL AND m.connection_id IS NULL AS has_unread_source,
                EXISTS (SELECT FROM {siblings} AND o.state = 'expected' AND NOT o.is_sent AND o.rescued_at IS NULL
                           AND o.counted_from + {within} > now()) AS has_awaited_sibling,
                (SELECT min(o.rescued_at) FROM {siblings} AND o.rescued_at >= b.delivered_at + {within}
                    AND (o.state IN ('expected', 'running') OR o.state = 'finished')) AS sibling_rescued_at,
                m.last_success_at AS fetched_at, coalesce(m.signals = 0 AND m.failures = 0, false) AS can_request_poll
           FROM expected_builds AS b JOIN repositories AS r USING (repository_id) LEFT JOIN remotes AS m USING (repository_id)
          WHERE event_id = $1 AND endpoint_id = $2"
    );
    let params: Params<'_> = &[&build.push.event_id, &build.endpoint_id, &within_s];
    let Some(row) = database.session().await?.query_opt(&sql, params).await? else { return Ok(RescueState::default()) };
    Ok(read_row!(row => RescueState {
        evidence_read_at, has_unread_source, has_awaited_sibling, sibling_rescued_at, fetched_at, can_request_poll
    }))
}

/// The update of a target. For a push, also the `count` latest before it and after it, to its branch or to any tag.
pub async fn with_neighbors(
    database: &Database,
    push: &BuildTarget,
    count: usize,
) -> Result<Vec<Update>, DatabaseError> {
    let mut event_ids = vec![push.event_id];
    if !push.is_pull_request() {
        let name = push.ref_name.as_bytes();
        let [first, last]: [&[u8]; 2] =
            if name.starts_with(b"refs/tags/") { [b"refs/tags/", b"refs/tags0"] } else { [name, name] };
        let key = |name: &str| {
            format!("$1::uuid::text || ' ' || left(convert_from({name}::bytea, getdatabaseencoding()), 500)")
        };
        let pushes = format!(
            "SELECT event_id FROM surehook_push_events
              WHERE event_type = 'RepositoryPushed' AND event_id <> $5 AND repository_ref BETWEEN {} AND {}",
            key("$2"),
            key("$3"),
        );
        let sql = format!(
            "({pushes} AND created_at < $4 ORDER BY created_at DESC LIMIT {count})
             UNION ALL
             ({pushes} AND created_at >= $4 ORDER BY created_at DESC, padded_sequence DESC LIMIT {count})"
        );
        let params: Params<'_> = &[&push.repository_id, &first, &last, &push.pushed_at, &push.event_id];
        for row in Plan::Indexed.query(database, &sql, params).await? {
            event_ids.push(row.try_get(0)?);
        }
    }
    let mut updates = facts::updates(database, &event_ids).await?;
    poll_periods::set_earliest_times(database, push.repository_id, &mut updates).await?;
    Ok(updates)
}

/// Those of these commits whose statuses may not be due to the forge's webhook for the build's branch, or for a tag if it
/// is one: that push was rescued, missed or dismissed, or another branch has since got the commit.
pub async fn without_own_build(
    database: &Database,
    build: &ExpectedBuild,
    commits: &[String],
) -> Result<Vec<String>, DatabaseError> {
    // The condition on `after_sha` matches a partial index.
    let sql = "
        SELECT commit_sha
          FROM expected_builds,
               LATERAL (SELECT ref = $3 OR ref > 'refs/tags/' AND $3 > 'refs/tags/'::bytea AS is_own) AS r
         WHERE repository_id = $1 AND after_sha <> '' AND endpoint_id = $2 AND commit_sha = ANY ($4)
         GROUP BY commit_sha
        HAVING bool_or(is_own AND (rescued_at IS NOT NULL OR was_missed OR state = 'dismissed'))
            OR max(pushed_at) FILTER (WHERE NOT is_own AND ref < 'refs/heads0') > min(pushed_at) FILTER (WHERE is_own)";
    let name = build.push.ref_name.as_bytes();
    let params: Params<'_> = &[&build.push.repository_id, &build.endpoint_id, &name, &commits];
    Plan::Indexed.query(database, sql, params).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Makes a read of the statuses around a build due. Idempotent.
pub async fn request_evidence(database: &Database, build: &ExpectedBuild) -> Result<(), DatabaseError> {
    let sql = "UPDATE expected_builds SET is_evidence_requested = true
                WHERE event_id = $1 AND endpoint_id = $2 AND NOT is_evidence_requested";
    database.session().await?.execute(sql, &[&build.push.event_id, &build.endpoint_id]).await.map(drop)
}

/// Records that such a read has succeeded.
pub async fn record_evidence(database: &Database, build: &ExpectedBuild) -> Result<(), DatabaseError> {
    let sql = "UPDATE expected_builds SET is_evidence_requested = false, evidence_read_at = clock_timestamp()
                WHERE event_id = $1 AND endpoint_id = $2";
    database.session().await?.execute(sql, &[&build.push.event_id, &build.endpoint_id]).await.map(drop)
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
