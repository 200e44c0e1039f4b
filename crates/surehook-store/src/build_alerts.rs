//! The tables `missing_builds` and `build_alerts`: which alert reports each missing build.
//!
//! The subject of such an alert is the endpoint's id, followed by `:` and the alert's id if the endpoint had an open one.

use jiff::Timestamp;
use surehook_core::model::build_alerts::{BuildAlert, HISTORY, Misses};
use surehook_outbox::internal::endpoints::BuildDeadline;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError, Sql};
use tokio_postgres::Row;
use uuid::Uuid;

/// The name of the health check.
const SOURCE: &str = "missing_builds";
const IS_OPEN: &str = "a.kind = 'build_missing' AND a.resolved_at IS NULL";

/// The state of an alert after a check.
pub struct AlertUpdate {
    pub alert_id: Uuid,
    pub subject: String,
    pub name: String,
    pub details: String,
    /// The repositories whose misses without an alert it takes.
    pub added: Vec<Uuid>,
}

/// The changes to the alerts of one endpoint.
#[derive(Default)]
pub struct AlertChanges {
    pub resolved: Vec<Uuid>,
    pub kept: Vec<AlertUpdate>,
    pub opened: Option<AlertUpdate>,
}

/// Makes `missing_builds` list the builds that are missing now. Idempotent.
pub async fn record_misses(database: &Database) -> Result<(), DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    lock(&transaction).await?;
    synchronize(&transaction).await?;
    transaction.commit().await
}

/// The endpoints that have a missing build, or an open alert about one.
pub async fn affected_endpoints(client: &impl Sql) -> Result<Vec<Uuid>, DatabaseError> {
    let sql = format!(
        "SELECT endpoint_id::text FROM expected_builds WHERE state = 'missing'
          UNION SELECT split_part(a.subject, ':', 1) FROM alerts AS a WHERE {IS_OPEN}
          ORDER BY 1"
    );
    let rows = client.query(&sql, &[]).await?;
    Ok(rows.iter().filter_map(|row| row.try_get::<_, &str>(0).ok()?.parse().ok()).collect())
}

/// The open and the recent alerts of an endpoint, oldest first.
pub async fn alerts(client: &impl Sql, endpoint_id: Uuid) -> Result<Vec<BuildAlert>, DatabaseError> {
    let sql = "
        SELECT a.alert_id, a.subject, a.opened_at, coalesce(x.missed_at, a.opened_at) AS missed_at,
               a.resolved_at IS NULL AS is_open, x.alert_id IS NULL AS is_inherited
          FROM alerts AS a LEFT JOIN build_alerts AS x USING (alert_id)
         WHERE a.kind = 'build_missing' AND starts_with(a.subject, $1::uuid::text)
           AND (a.resolved_at IS NULL OR a.opened_at > now() - $2 * interval '1 second')
         ORDER BY a.opened_at, a.alert_id";
    let read =
        |row: &Row| Ok(read_row!(row => BuildAlert { alert_id, subject, opened_at, missed_at, is_open, is_inherited }));
    client.query(sql, &[&endpoint_id, &HISTORY.as_secs_f64()]).await?.iter().map(read).collect()
}

/// The missing builds of an endpoint, by repository name. One that no check has recorded yet was missed at `now`.
///
/// A build has worked if it has a result, or has started and needs none. A status from well before the delivery does
/// not show that the CI server works now.
pub async fn misses(client: &impl Sql, deadline: &BuildDeadline, now: Timestamp) -> Result<Vec<Misses>, DatabaseError> {
    let sql = "
        SELECT b.repository_id, r.name AS repository, a.alert_id, count(*) AS builds,
               (array_agg(b.event_id ORDER BY b.delivered_at DESC, b.sequence DESC))[1] AS newest_event_id,
               max(b.delivered_at) AS newest_delivered_at,
               min(coalesce(m.missed_at, $2)) AS first_missed_at, max(coalesce(m.missed_at, $2)) AS last_missed_at,
               (SELECT greatest(w.started_at, w.delivered_at) FROM expected_builds AS w
                 WHERE w.repository_id = b.repository_id AND w.endpoint_id = $1 AND w.started_at IS NOT NULL
                   AND w.started_at > w.delivered_at - interval '1 minute'
                   AND (w.state = 'finished' OR w.state = 'running' AND $3)
                 ORDER BY 1 DESC LIMIT 1) AS worked_at
          FROM expected_builds AS b
          JOIN repositories AS r USING (repository_id)
          LEFT JOIN missing_builds AS m USING (event_id, endpoint_id)
          LEFT JOIN alerts AS a ON a.alert_id = m.alert_id AND a.resolved_at IS NULL
         WHERE b.endpoint_id = $1 AND b.state = 'missing'
         GROUP BY b.repository_id, r.name, a.alert_id
         ORDER BY r.name, a.alert_id";
    let read = |row: &Row| {
        Ok(read_row!(row => Misses {
            repository_id, repository, alert_id, builds, newest_event_id, newest_delivered_at, first_missed_at,
            last_missed_at, worked_at,
        }))
    };
    let needs_no_result = deadline.result_within_s.is_none();
    client.query(sql, &[&deadline.endpoint_id, &now, &needs_no_result]).await?.iter().map(read).collect()
}

/// Applies changes that were derived from the alerts `seen`. Does nothing if another process has opened or resolved one
/// since; the next check then decides again.
pub async fn apply(
    database: &Database,
    endpoint_id: Uuid,
    seen: &[BuildAlert],
    changes: &AlertChanges,
) -> Result<(), DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    lock(&transaction).await?;
    let state = |alert: &BuildAlert| (alert.alert_id, alert.is_open, alert.is_inherited);
    if !alerts(&transaction, endpoint_id).await?.iter().map(state).eq(seen.iter().map(state)) {
        return Ok(());
    }
    let resolve =
        "UPDATE alerts SET resolved_at = greatest(now(), opened_at) WHERE alert_id = ANY ($1) AND resolved_at IS NULL";
    transaction.execute(resolve, &[&changes.resolved]).await?;
    if changes.kept.iter().chain(&changes.opened).any(|alert| !alert.added.is_empty()) {
        // The changes can cover a build that became missing after `record_misses`.
        synchronize(&transaction).await?;
    }
    for alert in &changes.kept {
        add_misses(&transaction, endpoint_id, alert).await?;
        keep(&transaction, alert).await?;
    }
    if let Some(alert) = &changes.opened {
        open(&transaction, endpoint_id, alert).await?;
    }
    transaction.commit().await
}

/// Resolves all alerts about an endpoint's missing builds. Idempotent.
pub async fn resolve_all(client: &impl Sql, endpoint_id: Uuid) -> Result<(), DatabaseError> {
    let sql = format!(
        "UPDATE alerts AS a SET resolved_at = greatest(now(), opened_at) WHERE {IS_OPEN} AND starts_with(a.subject, $1::uuid::text)"
    );
    client.execute(&sql, &[&endpoint_id]).await.map(drop)
}

/// The names of the repositories whose builds an alert reports, in order.
pub async fn repositories(client: &impl Sql, alert_id: Uuid, limit: i64) -> Result<Vec<String>, DatabaseError> {
    let sql = "
        SELECT DISTINCT r.name
          FROM missing_builds AS m
          JOIN expected_builds AS b USING (event_id, endpoint_id)
          JOIN repositories AS r USING (repository_id)
         WHERE m.alert_id = $1
         ORDER BY 1
         LIMIT $2";
    client.query(sql, &[&alert_id, &limit]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

async fn lock(transaction: &impl Sql) -> Result<(), DatabaseError> {
    let sql = "SELECT FROM pg_advisory_xact_lock(hashtext('surehook.build_alerts' || 'build_alerts'::regclass::oid))";
    transaction.execute(sql, &[]).await.map(drop)
}

async fn synchronize(transaction: &impl Sql) -> Result<(), DatabaseError> {
    for sql in [
        "DELETE FROM missing_builds AS m
          WHERE (SELECT state FROM expected_builds WHERE event_id = m.event_id AND endpoint_id = m.endpoint_id) <> 'missing'",
        "UPDATE missing_builds AS m SET alert_id = NULL
          WHERE (SELECT resolved_at FROM alerts WHERE alert_id = m.alert_id) IS NOT NULL",
        "INSERT INTO missing_builds (event_id, endpoint_id)
         SELECT event_id, endpoint_id FROM expected_builds AS b
          WHERE state = 'missing'
            AND NOT EXISTS (SELECT FROM missing_builds WHERE event_id = b.event_id AND endpoint_id = b.endpoint_id)
            FOR KEY SHARE",
    ] {
        transaction.execute(sql, &[]).await?;
    }
    Ok(())
}

async fn open(transaction: &impl Sql, endpoint_id: Uuid, alert: &AlertUpdate) -> Result<(), DatabaseError> {
    let insert = "
        WITH opened AS (
            INSERT INTO alerts (alert_id, kind, subject, name, details, source) VALUES ($1, 'build_missing', $2, $3, $4, $5)
            RETURNING alert_id
        )
        INSERT INTO build_alerts (alert_id, missed_at)
        SELECT alert_id, coalesce((SELECT min(missed_at) FROM missing_builds WHERE endpoint_id = $6 AND alert_id IS NULL), now())
          FROM opened";
    let params: Params<'_> = &[&alert.alert_id, &alert.subject, &alert.name, &alert.details, &SOURCE, &endpoint_id];
    transaction.execute(insert, params).await?;
    add_misses(transaction, endpoint_id, alert).await
}

/// The builds that an inherited alert takes were missed before this release first saw them. Their time is corrected, so
/// that the builds which have worked since then count.
async fn add_misses(transaction: &impl Sql, endpoint_id: Uuid, alert: &AlertUpdate) -> Result<(), DatabaseError> {
    if alert.added.is_empty() {
        return Ok(());
    }
    let sql = "
        UPDATE missing_builds AS m
           SET alert_id = a.alert_id,
               missed_at = CASE WHEN x.alert_id IS NULL THEN greatest(a.opened_at, b.delivered_at) ELSE m.missed_at END
          FROM expected_builds AS b, alerts AS a LEFT JOIN build_alerts AS x USING (alert_id)
         WHERE a.alert_id = $1 AND m.endpoint_id = $2 AND m.alert_id IS NULL
           AND b.event_id = m.event_id AND b.endpoint_id = m.endpoint_id AND b.repository_id = ANY ($3)";
    transaction.execute(sql, &[&alert.alert_id, &endpoint_id, &alert.added]).await.map(drop)
}

/// Updates the text of an open alert, and takes it over if release 0.3.0 opened it.
async fn keep(transaction: &impl Sql, alert: &AlertUpdate) -> Result<(), DatabaseError> {
    let sql = "
        WITH taken AS (
            INSERT INTO build_alerts (alert_id, missed_at)
            SELECT alert_id, opened_at FROM alerts WHERE alert_id = $1 AND source IS DISTINCT FROM $4
                ON CONFLICT (alert_id) DO NOTHING
        )
        UPDATE alerts SET name = $2, details = $3, source = $4, seen_at = now()
         WHERE alert_id = $1 AND (name <> $2 OR details <> $3 OR source IS DISTINCT FROM $4)";
    transaction.execute(sql, &[&alert.alert_id, &alert.name, &alert.details, &SOURCE]).await.map(drop)
}
