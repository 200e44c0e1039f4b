//! Read-only queries for the health checks of endpoints. Each reads a bounded sample per endpoint.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

use crate::model::send_mode::SendMode;

/// The aggregate id of a recent delivery, for each of these endpoints that has had one.
pub async fn recent_aggregates(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    // The order by `turn` finds the live version of the lane first.
    statement!(
        FIND_RECENT_AGGREGATES = "
        SELECT e.id,
               coalesce((SELECT aggregate_id FROM outbox_deliveries
                          WHERE lane_id = l.lane_id AND seq = l.last_seq LIMIT 1), l.ordering_key)
          FROM unnest($1::uuid[]) AS e (id) CROSS JOIN LATERAL (
                   SELECT x.lane_id, x.last_seq, x.ordering_key
                     FROM (SELECT lane_id FROM outbox_lane_keys WHERE endpoint_id = e.id LIMIT 100) AS k
                    CROSS JOIN LATERAL (SELECT lane_id, last_seq, ordering_key, updated_at FROM outbox_lanes
                                         WHERE lane_id = k.lane_id ORDER BY turn DESC LIMIT 1) AS x
                    WHERE x.last_seq > 0 ORDER BY x.updated_at DESC LIMIT 1) AS l"
    );
    let rows = client.fetch_all(&FIND_RECENT_AGGREGATES, &[&endpoint_ids]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// Whether one of the latest events is an application's, and has one of these types or, for `None`, any type.
pub async fn has_application_events(client: &impl Sql, event_types: Option<&[String]>) -> Result<bool, DatabaseError> {
    statement!(
        HAS_APPLICATION_EVENTS = "
        SELECT EXISTS (
            SELECT
              -- `position_in_call >= 0` only selects the index outbox_events_by_time.
              FROM ((SELECT event_type FROM outbox_events WHERE position_in_call >= 0
                      ORDER BY created_at DESC LIMIT 1000)
                    UNION (SELECT event_type FROM outbox_staged_events LIMIT 1000)) AS e
             WHERE event_type <> 'RepositoryPushed' AND outbox_subscribes_to($1::text[], 'native', event_type))"
    );
    Ok(client.fetch_one(&HAS_APPLICATION_EVENTS, &[&event_types]).await?.try_get(0)?)
}

/// Whether this endpoint, or another one with the same URL, lists one of these event types or has the default ones.
pub async fn url_receives_any(
    client: &impl Sql,
    endpoint_id: Uuid,
    event_types: &[&str],
) -> Result<bool, DatabaseError> {
    statement!(
        URL_RECEIVES_ANY = "
        SELECT EXISTS (
            SELECT FROM endpoints AS own JOIN endpoints AS e USING (url)
             WHERE own.endpoint_id = $1 AND e.state <> 'removed'
               AND (e.event_types IS NULL OR e.event_types && $2::text[]))"
    );
    Ok(client.fetch_one(&URL_RECEIVES_ANY, &[&endpoint_id, &event_types]).await?.try_get(0)?)
}

/// Those of these endpoints that have a filter. Filters withhold only pushes.
pub async fn with_filters(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<Uuid>, DatabaseError> {
    statement!(
        LIST_WITH_FILTERS = r#"
        SELECT endpoint_id FROM endpoints
         WHERE endpoint_id = ANY ($1) AND routing @? '$.filter.keyvalue().value ? (@.type() == "string" || @ == true)'"#
    );
    client.fetch_all(&LIST_WITH_FILTERS, &[&endpoint_ids]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Those of these endpoints that have a stored delivery of this aggregate.
pub async fn with_deliveries_of(
    client: &impl Sql,
    endpoint_ids: &[Uuid],
    aggregate_id: &str,
) -> Result<Vec<Uuid>, DatabaseError> {
    statement!(
        LIST_WITH_DELIVERIES = r#"
        SELECT DISTINCT l.endpoint_id
          -- The collation selects the index outbox_deliveries_by_aggregate.
          FROM (SELECT DISTINCT lane_id FROM outbox_deliveries WHERE aggregate_id COLLATE "C" = $2) AS d
         -- The order by `turn` finds the live version of the row first.
         CROSS JOIN LATERAL (SELECT endpoint_id FROM outbox_lanes
                              WHERE lane_id = d.lane_id ORDER BY turn DESC LIMIT 1) AS l
         WHERE l.endpoint_id = ANY ($1)"#
    );
    let rows = client.fetch_all(&LIST_WITH_DELIVERIES, &[&endpoint_ids, &aggregate_id]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The name and the `retained_settings`, as JSON, of each endpoint that has any.
pub async fn retained_settings(client: &impl Sql) -> Result<Vec<(String, String)>, DatabaseError> {
    statement!(
        LIST_RETAINED_SETTINGS = "
        SELECT name, retained_settings::text FROM endpoints WHERE retained_settings <> '{}' AND state <> 'removed'"
    );
    let rows = client.fetch_all(&LIST_RETAINED_SETTINGS, &[]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// Empties the `retained_settings` of an endpoint. The settings themselves stay.
pub async fn forget_retained_settings(client: &impl Sql, name: &str) -> Result<(), DatabaseError> {
    statement!(
        FORGET_RETAINED_SETTINGS =
            "UPDATE endpoints SET retained_settings = '{}' WHERE name = $1 AND state <> 'removed'"
    );
    client.run(&FORGET_RETAINED_SETTINGS, &[&name]).await?;
    Ok(())
}

/// An endpoint that expects a commit status for each push.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the other fields are the columns of the same name")]
pub struct BuildDeadline {
    pub endpoint_id: Uuid,
    pub name: String,
    /// The host and port of its URL, or its id if it has no URL. Endpoints with the same one share a CI server.
    pub host: String,
    /// A glob for the status's context.
    pub context: String,
    /// The deadline for the first status.
    pub within_s: i32,
    /// The deadline for a final status.
    pub result_within_s: Option<i32>,
    /// `all`, `no-forks` or `none`.
    pub pull_requests: String,
    /// Whether one build counts for all refs that are pushed to its commit together.
    pub shares_builds: bool,
    /// Whether a build can be missing only if the CI server has built that kind of update.
    pub expects_only_usual: bool,
    pub send: SendMode,
    pub format: String,
    pub has_url: bool,
    pub updated_at: jiff::Timestamp,
}

/// Those of `candidates` that an endpoint in this format names among its event types.
pub async fn named_event_types(
    client: &impl Sql,
    format: &str,
    candidates: &[&str],
) -> Result<Vec<String>, DatabaseError> {
    statement!(
        LIST_NAMED_EVENT_TYPES = "
        SELECT DISTINCT named FROM endpoints, unnest(event_types) AS named
         WHERE format = $1 AND state <> 'removed' AND named = ANY ($2) ORDER BY named"
    );
    let rows = client.fetch_all(&LIST_NAMED_EVENT_TYPES, &[&format, &candidates]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The ids of the endpoints that have `expect_status` and are not removed.
pub async fn expecting_builds(client: &impl Sql) -> Result<Vec<Uuid>, DatabaseError> {
    statement!(
        LIST_EXPECTING_BUILDS =
            "SELECT endpoint_id FROM endpoints WHERE expect_status IS NOT NULL AND state <> 'removed'"
    );
    client.fetch_all(&LIST_EXPECTING_BUILDS, &[]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Those of these endpoints that expect only usual builds.
pub async fn expecting_usual_builds(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<Uuid>, DatabaseError> {
    statement!(
        LIST_EXPECTING_USUAL_BUILDS = "
        SELECT endpoint_id FROM endpoints
         WHERE endpoint_id = ANY ($1) AND expect_status IS NOT NULL AND expect_builds = 'usual'"
    );
    let rows = client.fetch_all(&LIST_EXPECTING_USUAL_BUILDS, &[&endpoint_ids]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The settings that decide which builds of one aggregate an endpoint expects.
#[derive(Clone, Debug)]
pub struct BuildFilter {
    /// Its id.
    pub endpoint_id: Uuid,
    /// Whether its scopes include the aggregate.
    pub is_in_scope: bool,
    /// The filter in its routing settings, as JSON.
    pub filter: Option<String>,
    /// `all`, `no-forks` or `none`.
    pub pull_requests: String,
}

/// Endpoints whose filters fit in memory together.
#[derive(Debug)]
pub struct BuildFilterBatch {
    ids: Vec<Uuid>,
    are_in_scope: Vec<bool>,
}

/// Divides the endpoints with `expect_status` whose scopes include an aggregate, or that are among `others`, into
/// batches with about 1 MiB of filters.
pub async fn build_filter_batches(
    client: &impl Sql,
    aggregate_id: &str,
    aggregate_name: &str,
    others: &[Uuid],
) -> Result<Vec<BuildFilterBatch>, DatabaseError> {
    const BATCH_BYTES: i64 = 1024 * 1024;
    statement!(
        DIVIDE_BUILD_FILTERS = "
        WITH scoped AS MATERIALIZED (SELECT endpoint_id FROM outbox_scoped_endpoints($1, $2))
        SELECT array_agg(endpoint_id) AS ids,
               array_agg(endpoint_id IN (SELECT endpoint_id FROM scoped)) AS are_in_scope
          FROM (SELECT endpoint_id,
                       sum(coalesce(octet_length(routing ->> 'filter'), 0)) OVER (ORDER BY endpoint_id) AS bytes
                  FROM endpoints
                 WHERE endpoint_id = ANY (ARRAY(SELECT endpoint_id FROM scoped) || $3::uuid[])
                   AND expect_status IS NOT NULL) AS e
         GROUP BY bytes / $4::bigint"
    );
    let rows =
        client.fetch_all(&DIVIDE_BUILD_FILTERS, &[&aggregate_id, &aggregate_name, &others, &BATCH_BYTES]).await?;
    rows.iter().map(|row| Ok(read_row!(row => BuildFilterBatch { ids, are_in_scope }))).collect()
}

/// Reads the filters of one batch.
pub async fn build_filters(client: &impl Sql, batch: &BuildFilterBatch) -> Result<Vec<BuildFilter>, DatabaseError> {
    statement!(
        READ_BUILD_FILTERS = "
        SELECT endpoint_id, is_in_scope, routing ->> 'filter' AS filter, expect_pull_requests AS pull_requests
          FROM unnest($1::uuid[], $2::boolean[]) AS b (endpoint_id, is_in_scope) JOIN endpoints USING (endpoint_id)"
    );
    let rows = client.fetch_all(&READ_BUILD_FILTERS, &[&batch.ids, &batch.are_in_scope]).await?;
    rows.iter()
        .map(|row| Ok(read_row!(row => BuildFilter { endpoint_id, is_in_scope, filter, pull_requests })))
        .collect()
}

/// Lists the endpoints that have `expect_status` and are not removed.
pub async fn build_deadlines(database: &surehook_runtime::Database) -> Result<Vec<BuildDeadline>, DatabaseError> {
    statement!(
        LIST_BUILD_DEADLINES = "
        SELECT endpoint_id, name, expect_status AS context, coalesce(expect_within_s, 300) AS within_s,
               expect_result_within_s AS result_within_s, expect_pull_requests AS pull_requests, updated_at,
               expect_build_per = 'commit' AS shares_builds, send, format, url <> '' AS has_url,
               expect_builds = 'usual' AS expects_only_usual,
               coalesce(lower(substring(url FROM '^https?://(?:[^/@]*@)?([^/?#]+)')), nullif(url, ''),
                        endpoint_id::text) AS host
          FROM endpoints WHERE expect_status IS NOT NULL AND state <> 'removed'"
    );
    let rows = database.session().await?.fetch_all(&LIST_BUILD_DEADLINES, &[]).await?;
    rows.iter()
        .map(|row| {
            Ok(read_row!(row => BuildDeadline {
                endpoint_id, name, host, context, within_s, result_within_s, pull_requests, shares_builds, updated_at,
                send, format, has_url, expects_only_usual,
            }))
        })
        .collect()
}
