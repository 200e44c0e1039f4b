//! The `expected_builds` table, and why its builds were dismissed.

use std::collections::HashMap;

use jiff::Timestamp;
use surehook_core::model::builds::rescue::RescueObstacle;
use surehook_core::model::builds::{
    BuildPolicy, BuildTarget, Decision, Ending, Expectation, ExpectationState, StoredBuild,
};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::facts::IS_UNFOLLOWED;
use super::statuses::read_state;

/// Whether the build `b` is open. This is the condition of the index `expected_builds_open`.
pub(crate) const IS_OPEN: &str = "b.state IN ('expected', 'running', 'missing')";
/// Whether the build `b` was dismissed although it may still start. See [`Ending::is_unconfirmed`].
pub(crate) const IS_UNCONFIRMED: &str = "b.state = 'dismissed'
    AND (SELECT reason FROM build_endings AS e WHERE e.event_id = b.event_id AND e.endpoint_id = b.endpoint_id)
        IN ('no_precedent', 'unknown_precedent', 'usually_unbuilt', 'may_hide_push', 'awaits_approval', 'doubtful_build',
            'built_in_fork', 'awaits_other_service', 'excluded_by_paths', 'conflict')";
/// Whether the server of the storage `$1` checks the repository `r`.
pub(crate) const IS_CHECKED_HERE: &str = "(r.storage_id = $1
    OR NOT EXISTS (SELECT FROM storage_leases AS l WHERE l.storage_id = r.storage_id AND l.expires_at > now()))";
const OTHER_CONTEXTS_MAX: i64 = 5;
const MISSING_LISTED_MAX: u32 = 200;

/// A push or pull request that was delivered to, or withheld from, an endpoint with a deadline.
#[derive(Clone, Debug)]
pub struct ExpectedBuild {
    pub(crate) endpoint_id: Uuid,
    pub(crate) delivery_id: Uuid,
    pub(crate) delivered_at: Timestamp,
    /// Whether one of its webhooks was delivered. Otherwise `delivered_at` is when they were withheld.
    pub(crate) is_sent: bool,
    /// When its withheld webhooks were queued.
    pub(crate) rescued_at: Option<Timestamp>,
    /// Why it became missing without a rescue.
    pub(crate) rescue_obstacle: Option<RescueObstacle>,
    /// The repository's current name.
    pub(crate) repository: String,
    pub(crate) interruptions: i32,
    /// Whether the repository belongs to a forge connection, where its statuses are reported.
    pub(crate) is_on_forge: bool,
    pub(crate) forge_read_at: Option<Timestamp>,
    pub(crate) forge_error: Option<String>,
    /// See [`Ending::BuiltInFork`].
    pub(crate) is_built_in_fork: bool,
    /// Whether its pull request had a conflict when it was last read.
    pub(crate) has_conflict: bool,
    /// See [`StoredBuild::has_release`].
    pub(crate) has_release: bool,
    /// See [`Decision::is_untriggered`].
    pub(crate) is_untriggered: bool,
    pub push: BuildTarget,
    pub(crate) expectation: Expectation,
}

impl ExpectedBuild {
    /// The build as the rules see it at this time.
    pub(crate) fn stored(&self, now: Timestamp) -> StoredBuild<'_> {
        let is_read_from_forge = self.is_on_forge && !self.expectation.is_past_deadline();
        let known_until = if is_read_from_forge { self.forge_read_at.unwrap_or_default().min(now) } else { now };
        StoredBuild {
            push: &self.push,
            expectation: self.expectation,
            delivered_at: self.delivered_at,
            is_sent: self.is_sent,
            is_rescued: self.rescued_at.is_some(),
            is_built_in_fork: self.is_built_in_fork,
            has_conflict: self.has_conflict,
            has_release: self.has_release,
            known_until,
            now,
        }
    }
}

/// A delivery of a push that has succeeded or was withheld.
pub(crate) struct Delivered<'a> {
    pub(crate) endpoint_id: Uuid,
    pub(crate) delivery_id: Uuid,
    pub(crate) delivered_at: Timestamp,
    /// Whether it only accompanies the push webhook, as GitHub's `create` does.
    pub(crate) is_secondary: bool,
    pub(crate) is_sent: bool,
    pub(crate) push: &'a BuildTarget,
}

/// Expects a build, whichever server has the repository, because it may move. Idempotent.
/// A redelivery reopens a dismissed build, unless it was withdrawn.
pub(crate) async fn expect(database: &Database, new: &Delivered<'_>) -> Result<(), DatabaseError> {
    statement!(EXPECT_BUILD = include_str!("expected_expect.sql"));
    // A status can finish the build before the response is recorded.
    statement!(
        MARK_SENT = "
        UPDATE expected_builds SET is_sent = true WHERE event_id = $1 AND endpoint_id = $2 AND NOT is_sent"
    );
    let Delivered { endpoint_id, delivery_id, delivered_at, is_secondary, is_sent, push } = new;
    let BuildTarget { event_id, repository_id, ref_name, after_sha, commit_sha, sequence, pushed_at } = *push;
    let name = ref_name.as_bytes();
    let params: Params<'_> = &[
        endpoint_id,
        event_id,
        delivery_id,
        repository_id,
        &name,
        after_sha,
        commit_sha,
        sequence,
        pushed_at,
        delivered_at,
        is_secondary,
        is_sent,
    ];
    let session = database.session().await?;
    session.run(&EXPECT_BUILD, params).await?;
    if *is_sent {
        session.run(&MARK_SENT, &[event_id, endpoint_id]).await?;
    }
    Ok(())
}

/// Dismisses a build that has not started, because the CI server has answered that it will not build. Idempotent.
pub(crate) async fn decline(database: &Database, endpoint_id: Uuid, event_id: Uuid) -> Result<(), DatabaseError> {
    // `IS TRUE` rules out a scan of a whole partial index.
    statement!(
        DECLINE_BUILD = "
        WITH declined AS (
            UPDATE expected_builds AS b SET state = 'dismissed'
             WHERE event_id = $1 AND endpoint_id = $2 AND ({IS_OPEN}) IS TRUE AND started_at IS NULL
            RETURNING event_id, endpoint_id
        )
        INSERT INTO build_endings (event_id, endpoint_id, reason) SELECT event_id, endpoint_id, 'declined' FROM declined
            ON CONFLICT (event_id, endpoint_id) DO UPDATE SET reason = excluded.reason",
        IS_OPEN
    );
    database.session().await?.run(&DECLINE_BUILD, &[&event_id, &endpoint_id]).await.map(drop)
}

/// The builds, of this storage and of those without a server, that may have a new state because of a change after
/// `since`, or a deadline before `now`. Ordered by endpoint, repository and ref.
pub(crate) async fn to_examine(
    database: &Database,
    storage_id: Uuid,
    policies: &[BuildPolicy],
    (since, now): (Timestamp, Timestamp),
) -> Result<Vec<ExpectedBuild>, DatabaseError> {
    statement!(
        LIST_BUILDS_TO_EXAMINE = include_str!("expected_to_examine.sql"),
        BUILD_COLUMNS,
        IS_CHECKED_HERE,
        IS_UNCONFIRMED,
        IS_OPEN,
        IS_UNFOLLOWED
    );
    let ids = Vec::from_iter(policies.iter().map(|policy| policy.endpoint_id));
    let first = Vec::from_iter(policies.iter().map(BuildPolicy::within_s));
    let result = Vec::from_iter(policies.iter().map(|policy| policy.expect_result_within_s));
    let updated = Vec::from_iter(policies.iter().map(|policy| policy.updated_at));
    let params: Params<'_> = &[&storage_id, &since, &now, &ids, &first, &result, &updated];
    fetch_planned(Plan::Custom, database, &LIST_BUILDS_TO_EXAMINE, params).await?.iter().map(from_row).collect()
}

/// Stores a build's next state and what decided it, unless the state has changed meanwhile.
pub(crate) async fn save(
    database: &Database,
    build: &ExpectedBuild,
    decision: &Decision<'_>,
) -> Result<(), DatabaseError> {
    statement!(SAVE_BUILD = include_str!("expected_save.sql"));
    let Decision { next, coverage, obstacle, .. } = *decision;
    let previous: &str = build.expectation.state.into();
    let state: &str = next.state.into();
    let decided_by = coverage.status.map(|status| status.sha.as_str());
    let reason = (next.state == ExpectationState::Dismissed).then(|| <&str>::from(coverage.dismissal()));
    let params: Params<'_> = &[
        &build.push.event_id,
        &build.endpoint_id,
        &previous,
        &state,
        &next.started_at,
        &next.counted_from,
        &decided_by,
        &reason,
        &obstacle.map(<&str>::from),
        &coverage.status.map(|status| status.status_id),
        &decision.is_untriggered,
    ];
    database.session().await?.run(&SAVE_BUILD, params).await.map(drop)
}

/// Records that the build's tag has a release. Idempotent.
pub(crate) async fn record_release(database: &Database, build: &ExpectedBuild) -> Result<(), DatabaseError> {
    statement!(
        RECORD_RELEASE = "UPDATE expected_builds SET has_release = true WHERE event_id = $1 AND endpoint_id = $2"
    );
    database.session().await?.run(&RECORD_RELEASE, &[&build.push.event_id, &build.endpoint_id]).await.map(drop)
}

/// Records that the fork of the build's pull request has a pipeline. Idempotent.
pub(crate) async fn record_fork_build(database: &Database, build: &ExpectedBuild) -> Result<(), DatabaseError> {
    statement!(
        RECORD_FORK_BUILD =
            "UPDATE expected_builds SET is_built_in_fork = true WHERE event_id = $1 AND endpoint_id = $2"
    );
    database.session().await?.run(&RECORD_FORK_BUILD, &[&build.push.event_id, &build.endpoint_id]).await.map(drop)
}

/// Why surehook dismissed the builds of these events, by event and endpoint.
pub(crate) async fn endings(
    database: &Database,
    event_ids: &[Uuid],
) -> Result<HashMap<(Uuid, Uuid), Ending>, DatabaseError> {
    // The subquery looks up each build by its key. A join could start with all dismissed builds.
    statement!(
        LIST_ENDINGS = "
        SELECT event_id, endpoint_id, reason FROM build_endings AS e
         WHERE event_id = ANY ($1)
           AND (SELECT b.state = 'dismissed' FROM expected_builds AS b
                 WHERE b.event_id = e.event_id AND b.endpoint_id = e.endpoint_id)"
    );
    let mut endings = HashMap::new();
    for row in database.session().await?.fetch_all(&LIST_ENDINGS, &[&event_ids]).await? {
        if let Ok(ending) = row.try_get::<_, &str>("reason")?.parse() {
            endings.insert((row.try_get("event_id")?, row.try_get("endpoint_id")?), ending);
        }
    }
    Ok(endings)
}

/// The builds that are expected of one push.
pub(crate) async fn of_event(database: &Database, event_id: Uuid) -> Result<Vec<ExpectedBuild>, DatabaseError> {
    of_events(database, &[event_id]).await
}

pub(crate) async fn of_events(database: &Database, event_ids: &[Uuid]) -> Result<Vec<ExpectedBuild>, DatabaseError> {
    statement!(
        LIST_BUILDS_OF_EVENTS = "
        SELECT {BUILD_COLUMNS}, r.name AS repository,
               EXISTS (SELECT FROM remotes AS m
                        WHERE m.repository_id = b.repository_id AND m.connection_id IS NOT NULL) AS is_on_forge
          FROM expected_builds AS b
          JOIN repositories AS r USING (repository_id)
         WHERE b.event_id = ANY ($1)",
        BUILD_COLUMNS
    );
    fetch_planned(Plan::Indexed, database, &LIST_BUILDS_OF_EVENTS, &[&event_ids]).await?.iter().map(from_row).collect()
}

/// The newest missing builds of one endpoint and repository.
pub(crate) async fn missing_in(
    database: &Database,
    endpoint_id: Uuid,
    repository_id: Uuid,
) -> Result<Vec<ExpectedBuild>, DatabaseError> {
    statement!(
        LIST_MISSING_EVENTS = "
        SELECT event_id FROM expected_builds WHERE state = 'missing' AND endpoint_id = $1 AND repository_id = $2
         ORDER BY delivered_at DESC LIMIT {MISSING_LISTED_MAX}",
        MISSING_LISTED_MAX
    );
    let event_ids: Vec<Uuid> =
        database.session().await?.fetch_column(&LIST_MISSING_EVENTS, &[&endpoint_id, &repository_id]).await?;

    let mut builds = of_events(database, &event_ids).await?;
    builds.retain(|build| build.endpoint_id == endpoint_id);
    Ok(builds)
}

/// The build that one endpoint expects of a push.
pub(crate) async fn find(
    database: &Database,
    endpoint_id: Uuid,
    event_id: Uuid,
) -> Result<Option<ExpectedBuild>, DatabaseError> {
    Ok(of_event(database, event_id).await?.into_iter().find(|build| build.endpoint_id == endpoint_id))
}

/// A few of the contexts of a push's commit. A forge's statuses can be older than the poll that found the push.
pub(crate) async fn contexts(database: &Database, push: &BuildTarget) -> Result<Vec<String>, DatabaseError> {
    statement!(
        LIST_CONTEXTS = "
        SELECT DISTINCT context FROM commit_statuses WHERE repository_id = $1 AND sha = $2 ORDER BY 1 LIMIT $3"
    );
    let params: Params<'_> = &[&push.repository_id, &push.commit_sha, &OTHER_CONTEXTS_MAX];
    database.session().await?.fetch_column(&LIST_CONTEXTS, params).await
}

/// Dismisses an endpoint's missing builds, or that of one push. Returns how many were dismissed, and how many remain.
pub(crate) async fn dismiss(
    database: &Database,
    endpoint_id: Uuid,
    event_id: Option<Uuid>,
) -> Result<(i64, i64), DatabaseError> {
    statement!(
        DISMISS_MISSING = "
        WITH dismissed AS (
            UPDATE expected_builds SET state = 'dismissed', was_missed = true
             WHERE endpoint_id = $1 AND state = 'missing' AND ($2::uuid IS NULL OR event_id = $2) RETURNING event_id
        )
        SELECT (SELECT count(*) FROM dismissed), count(*) FROM expected_builds
         WHERE endpoint_id = $1 AND state = 'missing' AND event_id NOT IN (SELECT event_id FROM dismissed)"
    );
    let row = database.session().await?.fetch_one(&DISMISS_MISSING, &[&endpoint_id, &event_id]).await?;
    Ok((row.try_get(0)?, row.try_get(1)?))
}

/// The number of endpoints at which the build of each event is missing. Events without any are left out.
pub(crate) async fn count_missing(
    database: &Database,
    event_ids: &[Uuid],
) -> Result<HashMap<Uuid, i64>, DatabaseError> {
    // `IS TRUE` rules out a scan of a whole partial index.
    statement!(
        COUNT_MISSING = "
        SELECT event_id, count(*) FROM expected_builds
         WHERE event_id = ANY($1) AND (state = 'missing') IS TRUE GROUP BY event_id"
    );
    let rows = fetch_planned(Plan::Indexed, database, &COUNT_MISSING, &[&event_ids]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// The columns of the build `b` that [`from_row`] needs. Each statement adds `repository` and `is_on_forge`.
pub(super) const BUILD_COLUMNS: &str = "
    b.endpoint_id, b.event_id, b.delivery_id, b.repository_id, b.ref, b.after_sha, b.commit_sha, b.sequence,
    b.pushed_at, b.delivered_at, b.state, b.started_at, b.counted_from, b.interruptions, b.forge_read_at,
    b.forge_error, b.is_sent, b.rescued_at, b.rescue_obstacle, b.is_built_in_fork, b.has_conflict,
    b.has_release, b.is_untriggered";

pub(crate) fn from_row(row: &Row) -> Result<ExpectedBuild, DatabaseError> {
    let ref_name = String::from_utf8_lossy(row.try_get("ref")?).into_owned();
    let state = read_state(row)?;
    let push =
        read_row!(row => BuildTarget { event_id, repository_id, after_sha, commit_sha, sequence, pushed_at; ref_name });
    let expectation = read_row!(row => Expectation { started_at, counted_from; state });
    let rescue_obstacle = row.try_get::<_, Option<&str>>("rescue_obstacle")?.and_then(|name| name.parse().ok());
    Ok(read_row!(row => ExpectedBuild {
        endpoint_id, delivery_id, delivered_at, is_sent, rescued_at, repository, interruptions, is_on_forge,
        forge_read_at, forge_error, is_built_in_fork, has_conflict, has_release, is_untriggered;
        push, expectation, rescue_obstacle
    }))
}
