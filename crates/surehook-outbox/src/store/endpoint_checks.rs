//! Read-only queries for the health checks of endpoints. Each reads a bounded sample per endpoint.

use uuid::Uuid;

use super::failures::waited_for_retries;
use super::{DatabaseError, Sql, read_row};
use crate::model::send_mode::SendMode;

/// An endpoint whose latest requests failed.
#[derive(Clone, Debug)]
pub struct FailingEndpoint {
    /// Its id.
    pub endpoint_id: Uuid,
    /// Its name.
    pub name: String,
    /// It belongs to a customer.
    pub has_owner: bool,
    /// It receives only alerts.
    pub is_for_alerts: bool,
    /// It is paused, which is a failure only for an alert endpoint.
    pub is_paused: bool,
    /// A worker has stopped sending it anything but probes.
    pub is_circuit_open: bool,
    /// How long a pending delivery has been failing, in seconds. `None` if there is no such delivery.
    pub failing_s: Option<f64>,
    /// Nothing has succeeded since its latest dead letter.
    pub is_dead: bool,
    /// The status of a failed request, if there was a response.
    pub status: Option<i32>,
}

/// A lane's `first_tried_at` measures `max_age`, and moves forward over the waits in which the endpoint has no success.
/// Only the first attempt shows when the failures began. A 429 counts only from the endpoint's last success.
const FAILING: &str = concat!("
    SELECT e.endpoint_id, e.name, e.owner IS NOT NULL AS has_owner, x.is_for_alerts, e.state = 'paused' AS is_paused,
           EXISTS (SELECT FROM outbox_windows AS o WHERE o.endpoint_id = e.endpoint_id AND o.opened_at IS NOT NULL) AS is_circuit_open,
           extract(epoch FROM clock_timestamp() - lane.failing_since)::float8 AS failing_s, dead.failed_at IS NOT NULL AS is_dead,
           coalesce((SELECT a.status_code FROM outbox_attempts AS a WHERE a.lane_id = lane.lane_id AND a.seq = lane.done_seq + 1
                      ORDER BY a.attempt DESC LIMIT 1), dead.last_status_code) AS status
      FROM endpoints AS e LEFT JOIN endpoint_successes AS s USING (endpoint_id)
     CROSS JOIN LATERAL (SELECT e.event_types IS NOT DISTINCT FROM ARRAY['surehook.alert'] AS is_for_alerts) AS x
      LEFT JOIN LATERAL (
               SELECT lane_id, done_seq,
                      greatest(
                          least(first_tried_at, (SELECT a.started_at FROM outbox_attempts AS a
                                                  WHERE a.lane_id = l.lane_id AND a.seq = l.done_seq + 1
                                                  ORDER BY a.attempt LIMIT 1))
                          - CASE WHEN e.owner IS NULL THEN ", waited_for_retries!(), " ELSE interval '0' END,
                          (SELECT CASE a.status_code WHEN 429 THEN s.last_success_at END FROM outbox_attempts AS a
                            WHERE a.lane_id = l.lane_id AND a.seq = l.done_seq + 1 AND e.owner IS NULL
                            ORDER BY a.attempt DESC LIMIT 1)) AS failing_since
                 FROM (SELECT first_tried_at, last_error, lane_id, done_seq FROM outbox_lanes
                        WHERE endpoint_id = e.endpoint_id AND ready_at IS NOT NULL ORDER BY ready_at DESC LIMIT 100) AS l
                WHERE last_error IS NOT NULL AND first_tried_at IS NOT NULL ORDER BY failing_since LIMIT 1) AS lane ON true
      LEFT JOIN LATERAL (
              (SELECT failed_at, last_status_code FROM outbox_dlq
                WHERE endpoint_id BETWEEN e.endpoint_id AND e.endpoint_id AND state = 'dead' AND NOT is_outdated
                ORDER BY endpoint_id DESC, failed_at DESC LIMIT 1)
                UNION ALL -- Pages are replayed automatically, which is no sign of a recovery.
               SELECT failed_at, last_status_code FROM outbox_dlq WHERE x.is_for_alerts AND endpoint_id = e.endpoint_id AND state = 'replaying'
                ORDER BY failed_at DESC LIMIT 1) AS dead ON dead.failed_at > coalesce(s.last_success_at, '-infinity')
     WHERE e.state = 'active' AND (lane.failing_since IS NOT NULL OR dead.failed_at IS NOT NULL)
        OR e.state = 'paused' AND x.is_for_alerts
     ORDER BY e.name");

/// Lists the active endpoints that are failing, and the paused alert endpoints, by name.
pub async fn failing(client: &impl Sql) -> Result<Vec<FailingEndpoint>, DatabaseError> {
    let read = |row: &tokio_postgres::Row| {
        Ok(read_row!(row => FailingEndpoint {
            endpoint_id, name, has_owner, is_for_alerts, is_paused, is_circuit_open, failing_s, is_dead, status,
        }))
    };
    client.query(FAILING, &[]).await?.iter().map(read).collect()
}

/// Whether any endpoint receives alerts.
pub async fn has_alert_endpoint(client: &impl Sql) -> Result<bool, DatabaseError> {
    let sql = "SELECT EXISTS (SELECT FROM endpoints WHERE state <> 'removed' AND 'surehook.alert' = ANY (event_types))";
    Ok(client.query_one(sql, &[]).await?.try_get(0)?)
}

/// The aggregate id of a recent delivery, for each of these endpoints that has had one.
pub async fn recent_aggregates(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    let sql = "
        SELECT e.id, coalesce((SELECT aggregate_id FROM outbox_deliveries WHERE lane_id = l.lane_id AND seq = l.last_seq LIMIT 1), l.ordering_key)
          FROM unnest($1::uuid[]) AS e (id) CROSS JOIN LATERAL (
                   SELECT x.lane_id, x.last_seq, x.ordering_key
                     FROM (SELECT lane_id FROM outbox_lane_keys WHERE endpoint_id = e.id LIMIT 100) AS k
                    CROSS JOIN LATERAL (SELECT lane_id, last_seq, ordering_key, updated_at FROM outbox_lanes
                                         WHERE lane_id = k.lane_id ORDER BY turn DESC LIMIT 1) AS x
                    WHERE x.last_seq > 0 ORDER BY x.updated_at DESC LIMIT 1) AS l";
    client.query(sql, &[&endpoint_ids]).await?.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// Whether one of the latest events is an application's, and has one of these types or, for `None`, any type.
pub async fn has_application_events(client: &impl Sql, event_types: Option<&[String]>) -> Result<bool, DatabaseError> {
    let sql = "
        SELECT EXISTS (
            SELECT FROM ((SELECT event_type FROM outbox_events WHERE position_in_call >= 0 ORDER BY created_at DESC LIMIT 1000)
                         UNION (SELECT event_type FROM outbox_staged_events LIMIT 1000)) AS e
             WHERE event_type <> 'RepositoryPushed' AND outbox_subscribes_to($1::text[], 'native', event_type))";
    Ok(client.query_one(sql, &[&event_types]).await?.try_get(0)?)
}

/// Whether this endpoint, or another one with the same URL, lists one of these event types or has the default ones.
pub async fn url_receives_any(
    client: &impl Sql,
    endpoint_id: Uuid,
    event_types: &[&str],
) -> Result<bool, DatabaseError> {
    let sql = "
        SELECT EXISTS (
            SELECT FROM endpoints AS own JOIN endpoints AS e USING (url)
             WHERE own.endpoint_id = $1 AND e.state <> 'removed'
               AND (e.event_types IS NULL OR e.event_types && $2::text[]))";
    Ok(client.query_one(sql, &[&endpoint_id, &event_types]).await?.try_get(0)?)
}

/// Those of these endpoints that have a filter. Filters withhold only pushes.
pub async fn with_filters(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<Uuid>, DatabaseError> {
    let sql = "SELECT endpoint_id FROM endpoints
                WHERE endpoint_id = ANY ($1) AND routing @? '$.filter.keyvalue().value ? (@.type() == \"string\" || @ == true)'";
    client.query(sql, &[&endpoint_ids]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Those of these endpoints that have a stored delivery of this aggregate.
pub async fn with_deliveries_of(
    client: &impl Sql,
    endpoint_ids: &[Uuid],
    aggregate_id: &str,
) -> Result<Vec<Uuid>, DatabaseError> {
    let sql = r#"
        SELECT DISTINCT l.endpoint_id
          FROM (SELECT DISTINCT lane_id FROM outbox_deliveries WHERE aggregate_id COLLATE "C" = $2) AS d
         CROSS JOIN LATERAL (SELECT endpoint_id FROM outbox_lanes WHERE lane_id = d.lane_id ORDER BY turn DESC LIMIT 1) AS l
         WHERE l.endpoint_id = ANY ($1)"#;
    client.query(sql, &[&endpoint_ids, &aggregate_id]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The name and the `retained_settings`, as JSON, of each endpoint that has any.
pub async fn retained_settings(client: &impl Sql) -> Result<Vec<(String, String)>, DatabaseError> {
    let sql =
        "SELECT name, retained_settings::text FROM endpoints WHERE retained_settings <> '{}' AND state <> 'removed'";
    client.query(sql, &[]).await?.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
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
    let sql = "SELECT DISTINCT named FROM endpoints, unnest(event_types) AS named
                WHERE format = $1 AND state <> 'removed' AND named = ANY ($2) ORDER BY named";
    client.query(sql, &[&format, &candidates]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The ids of the endpoints that have `expect_status` and are not removed.
pub async fn expecting_builds(client: &impl Sql) -> Result<Vec<Uuid>, DatabaseError> {
    let sql = "SELECT endpoint_id FROM endpoints WHERE expect_status IS NOT NULL AND state <> 'removed'";
    client.query(sql, &[]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Those of these endpoints that expect only usual builds.
pub async fn expecting_usual_builds(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<Uuid>, DatabaseError> {
    let sql = "SELECT endpoint_id FROM endpoints
                WHERE endpoint_id = ANY ($1) AND expect_status IS NOT NULL AND expect_builds = 'usual'";
    client.query(sql, &[&endpoint_ids]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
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
    let sql = "
        WITH scoped AS MATERIALIZED (SELECT endpoint_id FROM outbox_scoped_endpoints($1, $2))
        SELECT array_agg(endpoint_id) AS ids, array_agg(endpoint_id IN (SELECT endpoint_id FROM scoped)) AS are_in_scope
          FROM (SELECT endpoint_id, sum(coalesce(octet_length(routing ->> 'filter'), 0)) OVER (ORDER BY endpoint_id) AS bytes
                  FROM endpoints
                 WHERE endpoint_id = ANY (ARRAY(SELECT endpoint_id FROM scoped) || $3::uuid[])
                   AND expect_status IS NOT NULL) AS e
         GROUP BY bytes / $4::bigint";
    let rows = client.query(sql, &[&aggregate_id, &aggregate_name, &others, &BATCH_BYTES]).await?;
    rows.iter().map(|row| Ok(read_row!(row => BuildFilterBatch { ids, are_in_scope }))).collect()
}

/// Reads the filters of one batch.
pub async fn build_filters(client: &impl Sql, batch: &BuildFilterBatch) -> Result<Vec<BuildFilter>, DatabaseError> {
    let sql = "
        SELECT endpoint_id, is_in_scope, routing ->> 'filter' AS filter, expect_pull_requests AS pull_requests
          FROM unnest($1::uuid[], $2::boolean[]) AS b (endpoint_id, is_in_scope) JOIN endpoints USING (endpoint_id)";
    let rows = client.query(sql, &[&batch.ids, &batch.are_in_scope]).await?;
    rows.iter()
        .map(|row| Ok(read_row!(row => BuildFilter { endpoint_id, is_in_scope, filter, pull_requests })))
        .collect()
}

/// Lists the endpoints that have `expect_status` and are not removed.
pub async fn build_deadlines(database: &super::Database) -> Result<Vec<BuildDeadline>, DatabaseError> {
    let sql = "SELECT endpoint_id, name, expect_status AS context, coalesce(expect_within_s, 300) AS within_s,
                      expect_result_within_s AS result_within_s, expect_pull_requests AS pull_requests, updated_at,
                      expect_build_per = 'commit' AS shares_builds, send, format, url <> '' AS has_url,
                      expect_builds = 'usual' AS expects_only_usual,
                      coalesce(lower(substring(url FROM '^https?://(?:[^/@]*@)?([^/?#]+)')), nullif(url, ''), endpoint_id::text) AS host
                 FROM endpoints WHERE expect_status IS NOT NULL AND state <> 'removed'";
    let rows = database.session().await?.query(sql, &[]).await?;
    rows.iter()
        .map(|row| {
            Ok(read_row!(row => BuildDeadline {
                endpoint_id, name, host, context, within_s, result_within_s, pull_requests, shares_builds, updated_at,
                send, format, has_url, expects_only_usual,
            }))
        })
        .collect()
}
