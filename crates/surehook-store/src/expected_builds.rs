//! The `expected_builds` table, and the statuses that may cover its pushes.

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::build::{BuildTarget, Expectation, ExpectationState, History, Reports};
use surehook_core::model::event::PushEvent;
use surehook_outbox::internal::endpoints::BuildDeadline;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError, Plan};
use tokio_postgres::Row;
use uuid::Uuid;

use super::statuses::{self, read_state};

/// Matches the partial index.
pub(super) const IS_OPEN: &str = "b.state IN ('expected', 'running', 'missing')";
/// Whether the server of the storage `$1` checks the repository `r`.
pub(super) const IS_CHECKED_HERE: &str = "(r.storage_id = $1
    OR NOT EXISTS (SELECT FROM storage_leases AS l WHERE l.storage_id = r.storage_id AND l.expires_at > now()))";
const OTHER_CONTEXTS_MAX: i64 = 3;
const PAYLOADS_PER_READ: usize = 50;
/// A forge's times are rounded, and each read corrects them by its own estimate of the forge's clock.
const FORGE_TIME_ERROR: SignedDuration = SignedDuration::from_secs(30);

/// A push that was delivered to an endpoint with a deadline.
#[derive(Clone, Debug)]
pub struct ExpectedBuild {
    pub endpoint_id: Uuid,
    pub delivery_id: Uuid,
    pub delivered_at: Timestamp,
    /// The repository's current name.
    pub repository: String,
    pub interruptions: i32,
    /// Whether the repository belongs to a forge connection, where its statuses are reported.
    pub is_on_forge: bool,
    pub(crate) forge_read_at: Option<Timestamp>,
    pub forge_error: Option<String>,
    pub push: BuildTarget,
    pub expectation: Expectation,
}

impl ExpectedBuild {
    /// The time up to which its statuses are known. A later deadline cannot have been missed yet.
    pub fn known_until(&self, now: Timestamp) -> Timestamp {
        if self.is_on_forge && self.expectation.state != ExpectationState::Missing {
            self.forge_read_at.unwrap_or(Timestamp::UNIX_EPOCH).min(now)
        } else {
            now
        }
    }
}

/// A successful delivery of a push.
pub struct Delivered<'a> {
    pub endpoint_id: Uuid,
    pub delivery_id: Uuid,
    pub delivered_at: Timestamp,
    /// Whether it only accompanies the push webhook, as GitHub's `create` does.
    pub is_secondary: bool,
    pub push: &'a BuildTarget,
}

/// Selects builds. All conditions that are set must match.
pub struct Filter {
    pub endpoint_ids: Vec<Uuid>,
    pub state: Option<ExpectationState>,
    /// The delivery time, event and endpoint of the previous page's last build.
    pub after: Option<(Timestamp, Uuid, Uuid)>,
}

/// The pushes among these events that can be built.
pub async fn targets(database: &Database, event_ids: &[Uuid]) -> Result<Vec<BuildTarget>, DatabaseError> {
    let pushes = payloads(database, event_ids).await?;
    Ok(pushes
        .into_iter()
        .filter_map(|(event_id, pushed_at, push)| BuildTarget::of(event_id, pushed_at, push))
        .collect())
}

/// The history that the pushes to the same ref show, from this one up to the time `until`.
pub async fn history(database: &Database, push: &BuildTarget, until: Timestamp) -> Result<History, DatabaseError> {
    let sql = "
        SELECT event_id
          FROM surehook_push_events
         WHERE event_type = 'RepositoryPushed'
           AND repository_ref = $1::uuid::text || ' ' || left(convert_from($3::bytea, getdatabaseencoding()), 500)
           AND created_at BETWEEN $2 AND $4";
    let name = push.ref_name.as_bytes();
    let rows = Plan::Indexed.query(database, sql, &[&push.repository_id, &push.pushed_at, &name, &until]).await?;
    let event_ids = rows.iter().map(|row| row.try_get(0)).collect::<Result<Vec<Uuid>, _>>()?;
    let mut history = History::default();
    for event_ids in event_ids.chunks(PAYLOADS_PER_READ) {
        for (_, _, push) in payloads(database, event_ids).await? {
            history.add(&push);
        }
    }
    Ok(history)
}

async fn payloads(database: &Database, event_ids: &[Uuid]) -> Result<Vec<(Uuid, Timestamp, PushEvent)>, DatabaseError> {
    let sql = "
        SELECT e.event_id, e.created_at, e.payload
          FROM unnest($1::uuid[]) AS id,
               LATERAL (SELECT event_id, event_type, created_at, payload FROM surehook_push_events
                         WHERE event_id = id OFFSET 0) AS e
         WHERE e.event_type = 'RepositoryPushed'";
    let mut pushes = Vec::new();
    for row in Plan::Indexed.query(database, sql, &[&event_ids]).await? {
        // An application can publish anything under this type.
        let Ok(push) = serde_json::from_slice(row.try_get("payload")?) else { continue };
        pushes.push((row.try_get("event_id")?, row.try_get("created_at")?, push));
    }
    Ok(pushes)
}

/// Expects a build, whichever server has the repository, because it may move. Idempotent.
/// A redelivery reopens a dismissed build.
pub async fn expect(database: &Database, new: &Delivered<'_>) -> Result<(), DatabaseError> {
    let sql = "
        INSERT INTO expected_builds AS b (endpoint_id, event_id, delivery_id, repository_id, ref, after_sha, commit_sha, sequence, pushed_at, delivered_at)
        SELECT $1::uuid, $2::uuid, $3::uuid, repository_id, $5::bytea, $6::text, $7::text, $8::bigint, $9::timestamptz, $10::timestamptz
          FROM repositories WHERE repository_id = $4
            ON CONFLICT (event_id, endpoint_id) DO UPDATE
           SET delivery_id = excluded.delivery_id, delivered_at = excluded.delivered_at,
               state = CASE b.state WHEN 'dismissed' THEN 'expected' ELSE b.state END,
               counted_from = CASE b.state WHEN 'missing' THEN b.counted_from ELSE excluded.counted_from END
         WHERE b.state <> 'finished' AND b.delivered_at <= excluded.delivered_at
           AND (b.delivery_id, b.delivered_at) <> (excluded.delivery_id, excluded.delivered_at) AND NOT $11::boolean";
    let Delivered { endpoint_id, delivery_id, delivered_at, is_secondary, push } = new;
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
    ];
    database.session().await?.execute(sql, params).await.map(drop)
}

/// The builds, of this storage and of those without a server, that may have a new state. An open one is overdue at `now`,
/// or it, its endpoint or the statuses of its repository changed after `since`. For a finished one, its own commit or the
/// one that decided it was found pending after `since`. Ordered by endpoint, repository and ref.
pub async fn to_examine(
    database: &Database,
    storage_id: Uuid,
    deadlines: &[BuildDeadline],
    (since, now): (Timestamp, Timestamp),
) -> Result<Vec<ExpectedBuild>, DatabaseError> {
    let sql = format!(
        "WITH pending AS (
             SELECT sha FROM commit_statuses AS s
              WHERE created_at >= $2 AND state = 'pending' AND NOT EXISTS (
                    SELECT FROM commit_statuses WHERE repository_id = s.repository_id AND sha = s.sha
                       AND status_id > s.status_id AND context = s.context OFFSET 0)
              UNION SELECT commit_sha FROM expected_builds WHERE forge_is_running AND forge_tried_at >= $2
         )
         SELECT b.endpoint_id, b.event_id, b.delivery_id, b.repository_id, b.ref, b.after_sha, b.commit_sha,
                b.sequence, b.pushed_at, b.delivered_at, b.state, b.started_at, b.counted_from, b.interruptions,
                b.forge_read_at, b.forge_error, r.name AS repository,
                EXISTS (SELECT FROM remotes AS m
                         WHERE m.repository_id = b.repository_id AND m.connection_id IS NOT NULL) AS is_on_forge
           FROM expected_builds AS b
           JOIN repositories AS r USING (repository_id)
           JOIN unnest($4::uuid[], $5::integer[], $6::integer[], $7::timestamptz[]) AS d (endpoint_id, within_s, result_within_s, updated_at)
                USING (endpoint_id)
          WHERE {IS_CHECKED_HERE} AND (
                b.state = 'finished' AND (b.commit_sha = ANY (ARRAY(SELECT sha FROM pending))
                                          OR b.decided_by = ANY (ARRAY(SELECT sha FROM pending)))
             OR {IS_OPEN}
            AND (greatest(b.counted_from, d.updated_at) >= $2
                 OR b.repository_id IN (SELECT repository_id FROM commit_statuses WHERE created_at >= $2)
                 OR b.repository_id IN (SELECT repository_id FROM expected_builds AS b WHERE {IS_OPEN} AND forge_tried_at >= $2)
                 OR b.state <> 'missing' AND b.counted_from
                    + least(CASE WHEN b.started_at IS NULL THEN d.within_s END, d.result_within_s) * interval '1 second' <= $3))
          ORDER BY b.endpoint_id, b.repository_id, b.ref"
    );
    let ids = Vec::from_iter(deadlines.iter().map(|deadline| deadline.endpoint_id));
    let first = Vec::from_iter(deadlines.iter().map(|deadline| deadline.within_s));
    let result = Vec::from_iter(deadlines.iter().map(|deadline| deadline.result_within_s));
    let updated = Vec::from_iter(deadlines.iter().map(|deadline| deadline.updated_at));
    let params: Params<'_> = &[&storage_id, &since, &now, &ids, &first, &result, &updated];
    Plan::Custom.query(database, &sql, params).await?.iter().map(from_row).collect()
}

/// Reads the statuses that may cover these pushes, which are to one ref. `later_max` limits those of later pushes.
pub async fn reports(
    database: &Database,
    pushes: &[&BuildTarget],
    later_max: Option<i64>,
) -> Result<Reports, DatabaseError> {
    let Some(first) = pushes.iter().min_by_key(|push| push.pushed_at) else { return Ok(Reports::default()) };
    let BuildTarget { repository_id, ref_name, pushed_at, .. } = *first;
    let shas: Vec<&str> = pushes.iter().flat_map(|push| [push.after_sha.as_str(), push.commit_sha.as_str()]).collect();
    let own = "
        SELECT s.status_id, s.sha, s.state, s.context, s.description, s.target_url, s.creator, s.created_at, s.forge_key
          FROM (SELECT DISTINCT unnest($3::text[]) AS sha) AS c,
               LATERAL (SELECT status_id, sha, state, context, description, target_url, creator, created_at, forge_key
                          FROM commit_statuses WHERE repository_id = $1 AND sha = c.sha OFFSET 0) AS s
         WHERE s.created_at >= $2
         ORDER BY s.status_id";
    let own = Plan::Indexed.query(database, own, &[repository_id, pushed_at, &shas]).await?;
    let mut reports =
        Reports { own: own.iter().map(statuses::from_row).collect::<Result<_, _>>()?, ..Reports::default() };
    if own.iter().any(|row| matches!(row.try_get::<_, Option<&str>>("forge_key"), Ok(Some(_)))) {
        reports.time_error = FORGE_TIME_ERROR;
    }
    let later = "
        SELECT s.status_id, s.sha, s.state, s.context, s.description, s.target_url, s.creator, s.created_at,
               e.created_at AS pushed_at, e.padded_sequence
          FROM (SELECT created_at, padded_sequence, payload FROM surehook_push_events
                 WHERE event_type = 'RepositoryPushed' AND created_at >= $2
                   AND repository_ref = $1::uuid::text || ' ' || left(convert_from($3::bytea, getdatabaseencoding()), 500)
                   AND EXISTS (SELECT FROM commit_statuses WHERE repository_id = $1 AND created_at >= $2)
                 ORDER BY created_at OFFSET 0) AS e,
               LATERAL (SELECT DISTINCT unnest(surehook_push_commits(e.payload, 64)) AS sha) AS c,
               LATERAL (SELECT status_id, sha, state, context, description, target_url, creator, created_at
                          FROM commit_statuses WHERE repository_id = $1 AND sha = c.sha OFFSET 0) AS s
         WHERE s.created_at >= e.created_at
         ORDER BY e.created_at, s.status_id
         LIMIT $4";
    let name = ref_name.as_bytes();
    for row in Plan::Indexed.query(database, later, &[repository_id, pushed_at, &name, &later_max]).await? {
        let sequence = row.try_get::<_, Option<&str>>("padded_sequence")?.and_then(|text| text.parse().ok());
        let order = (row.try_get("pushed_at")?, sequence.unwrap_or_default());
        reports.by_push.entry(order).or_default().push(statuses::from_row(&row)?);
    }
    Ok(reports)
}

/// Stores a build's next state and the commit whose status decided it, unless the state has changed meanwhile.
pub async fn save(
    database: &Database,
    build: &ExpectedBuild,
    next: Expectation,
    decided_by: Option<&str>,
) -> Result<(), DatabaseError> {
    let sql = "UPDATE expected_builds SET state = $4, started_at = $5, counted_from = greatest(counted_from, $6), decided_by = $7
                WHERE event_id = $1 AND endpoint_id = $2 AND state = $3";
    let previous: &str = build.expectation.state.into();
    let state: &str = next.state.into();
    let params: Params<'_> = &[
        &build.push.event_id,
        &build.endpoint_id,
        &previous,
        &state,
        &next.started_at,
        &next.counted_from,
        &decided_by,
    ];
    database.session().await?.execute(sql, params).await.map(drop)
}

/// The builds that are expected of one push.
pub async fn of_event(database: &Database, event_id: Uuid) -> Result<Vec<ExpectedBuild>, DatabaseError> {
    let sql = "
        SELECT b.endpoint_id, b.event_id, b.delivery_id, b.repository_id, b.ref, b.after_sha, b.commit_sha,
               b.sequence, b.pushed_at, b.delivered_at, b.state, b.started_at, b.counted_from, b.interruptions,
               b.forge_read_at, b.forge_error, r.name AS repository,
               EXISTS (SELECT FROM remotes AS m
                        WHERE m.repository_id = b.repository_id AND m.connection_id IS NOT NULL) AS is_on_forge
          FROM expected_builds AS b
          JOIN repositories AS r USING (repository_id)
         WHERE b.event_id = $1";
    database.session().await?.query(sql, &[&event_id]).await?.iter().map(from_row).collect()
}

/// Lists builds, most recently delivered first.
pub async fn list(database: &Database, filter: Filter, limit: i64) -> Result<Vec<ExpectedBuild>, DatabaseError> {
    let sql = "
        SELECT b.endpoint_id, b.event_id, b.delivery_id, b.repository_id, b.ref, b.after_sha, b.commit_sha,
               b.sequence, b.pushed_at, b.delivered_at, b.state, b.started_at, b.counted_from, b.interruptions,
               b.forge_read_at, b.forge_error, r.name AS repository,
               EXISTS (SELECT FROM remotes AS m
                        WHERE m.repository_id = b.repository_id AND m.connection_id IS NOT NULL) AS is_on_forge
          FROM expected_builds AS b
          JOIN repositories AS r USING (repository_id)
         WHERE b.endpoint_id = ANY ($1)
           AND ($2::text IS NULL OR b.state = $2)
           AND ($3::timestamptz IS NULL
                OR b.delivered_at <= $3 AND (b.delivered_at, b.event_id, b.endpoint_id) < ($3, $4, $5))
         ORDER BY b.delivered_at DESC, b.event_id DESC, b.endpoint_id DESC
         LIMIT $6";
    let Filter { endpoint_ids, state, after } = filter;
    let state = state.map(<&str>::from);
    let at = after.map(|key| key.0);
    let event_id = after.map(|key| key.1);
    let endpoint_id = after.map(|key| key.2);
    let params: Params<'_> = &[&endpoint_ids, &state, &at, &event_id, &endpoint_id, &limit];
    Plan::Custom.query(database, sql, params).await?.iter().map(from_row).collect()
}

/// Each endpoint's most recently delivered missing build, and the number of its missing builds.
pub async fn newest_missing(database: &Database) -> Result<Vec<(ExpectedBuild, i64)>, DatabaseError> {
    let sql = "
        SELECT DISTINCT ON (b.endpoint_id)
               b.endpoint_id, b.event_id, b.delivery_id, b.repository_id, b.ref, b.after_sha, b.commit_sha,
               b.sequence, b.pushed_at, b.delivered_at, b.state, b.started_at, b.counted_from, b.interruptions,
               b.forge_read_at, b.forge_error, r.name AS repository,
               EXISTS (SELECT FROM remotes AS m
                        WHERE m.repository_id = b.repository_id AND m.connection_id IS NOT NULL) AS is_on_forge,
               count(*) OVER (PARTITION BY b.endpoint_id) AS total
          FROM expected_builds AS b
          JOIN repositories AS r USING (repository_id)
         WHERE b.state = 'missing'
         ORDER BY b.endpoint_id, b.delivered_at DESC, b.sequence DESC";
    let rows = database.session().await?.query(sql, &[]).await?;
    rows.iter().map(|row| Ok((from_row(row)?, row.try_get("total")?))).collect()
}

/// A few of the contexts that were reported for a push's commit after the push.
pub async fn contexts(database: &Database, push: &BuildTarget) -> Result<Vec<String>, DatabaseError> {
    let sql = "SELECT DISTINCT context FROM commit_statuses WHERE repository_id = $1 AND sha = $2 AND created_at >= $3 ORDER BY 1 LIMIT $4";
    let params: Params<'_> = &[&push.repository_id, &push.commit_sha, &push.pushed_at, &OTHER_CONTEXTS_MAX];
    database.session().await?.query(sql, params).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Dismisses an endpoint's missing builds, or that of one push. Returns how many were dismissed, and how many remain.
pub async fn dismiss(
    database: &Database,
    endpoint_id: Uuid,
    event_id: Option<Uuid>,
) -> Result<(i64, i64), DatabaseError> {
    let sql = "
        WITH dismissed AS (
            UPDATE expected_builds SET state = 'dismissed'
             WHERE endpoint_id = $1 AND state = 'missing' AND ($2::uuid IS NULL OR event_id = $2) RETURNING event_id
        )
        SELECT (SELECT count(*) FROM dismissed), count(*) FROM expected_builds
         WHERE endpoint_id = $1 AND state = 'missing' AND event_id NOT IN (SELECT event_id FROM dismissed)";
    let row = database.session().await?.query_one(sql, &[&endpoint_id, &event_id]).await?;
    Ok((row.try_get(0)?, row.try_get(1)?))
}

pub(super) fn from_row(row: &Row) -> Result<ExpectedBuild, DatabaseError> {
    let ref_name = String::from_utf8_lossy(row.try_get("ref")?).into_owned();
    let state = read_state(row)?;
    let push =
        read_row!(row => BuildTarget { event_id, repository_id, after_sha, commit_sha, sequence, pushed_at; ref_name });
    let expectation = read_row!(row => Expectation { started_at, counted_from; state });
    Ok(
        read_row!(row => ExpectedBuild { endpoint_id, delivery_id, delivered_at, repository, interruptions, is_on_forge, forge_read_at, forge_error; push, expectation }),
    )
}
