//! Opens and resolves alerts in bulk, and selects the changes to send.

use surehook_core::model::alert::Alert;
use surehook_core::model::problem::causes::subject_id;
use surehook_core::model::problem::paging::{self, RecentAlert, SentState};
use surehook_core::model::problem::{Kind, Problem};
use surehook_outbox::internal::receivers;
use surehook_outbox::store::{DatabaseError, Sql};

use super::alert_causes;
use super::alerts::read_alert;

/// Sources with this prefix are processes, which renew their alerts for as long as they run.
pub const PROCESS_SOURCE: &str = "process:";

/// The alerts that a check is responsible for.
#[derive(Clone, Copy)]
pub enum Scope<'a> {
    Kinds(&'a [Kind]),
    /// Those that this source opened.
    Source(&'a str),
}

/// Makes the open alerts in `scope` match `problems`. A tentative problem keeps an alert open, but opens none.
///
/// Alerts about missing builds are left to [`build_alerts`](super::build_alerts), whichever source opened them.
pub async fn reconcile(client: &impl Sql, scope: Scope<'_>, problems: &[Problem]) -> Result<(), DatabaseError> {
    let (owned, source): (Vec<&str>, _) = match scope {
        Scope::Kinds(kinds) => (kinds.iter().map(|kind| kind.name()).collect(), None),
        Scope::Source(source) => (Vec::new(), Some(source)),
    };
    let alerting: Vec<&Problem> = problems.iter().filter(|problem| problem.kind.severity().is_some()).collect();
    let column = |field: fn(&Problem) -> &str| alerting.iter().map(|problem| field(problem)).collect::<Vec<_>>();
    let kinds = column(|problem| problem.kind.name());
    let subjects = column(|problem| &problem.subject);
    let details = column(|problem| &problem.details);
    let names = column(|problem| &problem.name);
    let tentative: Vec<bool> = alerting.iter().map(|problem| problem.is_tentative).collect();
    let open = "
        INSERT INTO alerts (kind, subject, details, name, source)
        SELECT DISTINCT ON (kind, subject) kind, subject, details, name, $6::text
          FROM unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::boolean[]) AS p (kind, subject, details, name, is_tentative)
         WHERE NOT is_tentative OR (kind, subject) IN (SELECT a.kind, a.subject FROM alerts AS a WHERE a.resolved_at IS NULL)
         ORDER BY kind, subject
            ON CONFLICT (kind, subject) WHERE resolved_at IS NULL
            DO UPDATE SET details = excluded.details, name = excluded.name, source = excluded.source, seen_at = now()
                WHERE (alerts.details, alerts.source) IS DISTINCT FROM (excluded.details, excluded.source)
                   OR starts_with(alerts.source, $7)";
    if !alerting.is_empty() {
        client.execute(open, &[&kinds, &subjects, &details, &names, &tentative, &source, &PROCESS_SOURCE]).await?;
    }
    let resolve = "
        UPDATE alerts SET resolved_at = greatest(now(), opened_at)
         WHERE resolved_at IS NULL AND (kind = ANY ($1) OR source = $4) AND kind <> 'build_missing'
           AND (kind, subject) NOT IN (SELECT p.kind, p.subject FROM unnest($2::text[], $3::text[]) AS p (kind, subject))";
    client.execute(resolve, &[&owned, &kinds, &subjects, &source]).await.map(drop)
}

/// Resolves the drift alerts that no scan has renewed for `drift_quiet_s`, and the alerts of processes that have ended.
pub async fn expire(client: &impl Sql, drift_quiet_s: u32) -> Result<(), DatabaseError> {
    let sql = "UPDATE alerts SET resolved_at = greatest(now(), opened_at)
                WHERE resolved_at IS NULL
                  AND (kind = 'drift' AND seen_at < clock_timestamp() - $1 * interval '1 second'
                       OR starts_with(source, $2) AND seen_at < clock_timestamp() - interval '3 minutes')";
    client.execute(sql, &[&f64::from(drift_quiet_s), &PROCESS_SOURCE]).await.map(drop)
}

/// The sources that have an open alert.
pub async fn open_sources(client: &impl Sql) -> Result<Vec<String>, DatabaseError> {
    let sql = "SELECT DISTINCT source FROM alerts WHERE resolved_at IS NULL AND source IS NOT NULL";
    client.query(sql, &[]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The open alerts of these kinds from `source`, as problems.
pub async fn open_problems(client: &impl Sql, source: &str, kinds: &[Kind]) -> Result<Vec<Problem>, DatabaseError> {
    let sql = "
        SELECT alert_id, kind, subject, name, details, opened_at, resolved_at
          FROM alerts WHERE resolved_at IS NULL AND source = $1 AND kind = ANY ($2)";
    let names = Vec::from_iter(kinds.iter().map(|kind| kind.name()));
    read_problems(&client.query(sql, &[&source, &names]).await?)
}

/// The open `circuit_open` alerts of endpoints that have pending deliveries and have not accepted one since. A circuit
/// ends with its worker, which is no evidence that the endpoint has recovered.
pub async fn unrecovered_endpoints(client: &impl Sql) -> Result<Vec<Problem>, DatabaseError> {
    let sql = "
        SELECT alert_id, kind, subject, name, details, opened_at, resolved_at
          FROM alerts WHERE resolved_at IS NULL AND kind = 'circuit_open'";
    let alerts = client.query(sql, &[]).await?.iter().map(read_alert).collect::<Result<Vec<_>, _>>()?;
    if alerts.is_empty() {
        return Ok(Vec::new());
    }
    let ids = Vec::from_iter(alerts.iter().filter_map(|alert| subject_id(&alert.subject)));
    let receivers = receivers::states(client, &ids).await?;
    let is_unrecovered = |alert: &Alert| {
        let receiver = receivers.iter().find(|receiver| Some(receiver.endpoint_id) == subject_id(&alert.subject));
        receiver.is_some_and(|receiver| receiver.has_work && receiver.last_success_at <= Some(alert.opened_at))
    };
    let problem = |alert: Alert| Problem::new(Kind::CircuitOpen, alert.subject, alert.name, alert.details);
    Ok(alerts.into_iter().filter(is_unrecovered).map(problem).collect())
}

fn read_problems(rows: &[tokio_postgres::Row]) -> Result<Vec<Problem>, DatabaseError> {
    let mut problems = Vec::new();
    for row in rows {
        let Alert { kind, subject, name, details, .. } = read_alert(row)?;
        problems.extend(Kind::parse(&kind).map(|kind| Problem::new(kind, subject, name, details)));
    }
    Ok(problems)
}

/// Marks the state changes that [`paging`] selects as sent, and returns them in the order in which they happened.
pub async fn take_unsent(transaction: &impl Sql, mute: &[String]) -> Result<Vec<Alert>, DatabaseError> {
    let recent = list_recent(transaction).await?;
    let subjects = Vec::from_iter(recent.iter().map(|one| one.alert.subject.as_str()));
    let changes = paging::plan(&recent, &alert_causes::read(transaction, &subjects).await?, mute);
    if changes.is_empty() {
        return Ok(Vec::new());
    }
    let sql = "
        WITH changed AS (
            UPDATE alerts AS a SET told = c.sent
              FROM unnest($1::uuid[], $2::text[], $3::text[]) AS c (alert_id, sent, note) WHERE c.alert_id = a.alert_id
            RETURNING a.alert_id, kind, subject, name, details || note AS details, opened_at,
                      CASE told WHEN 'resolved' THEN resolved_at END AS resolved_at, told
        )
        SELECT alert_id, kind, subject, name, details, opened_at, resolved_at
          FROM changed
         WHERE told <> 'muted'
         ORDER BY coalesce(resolved_at, opened_at), resolved_at";
    let ids = Vec::from_iter(changes.iter().map(|change| change.alert_id));
    let states = Vec::from_iter(changes.iter().map(|change| match change.sent {
        SentState::Unsent => None,
        SentState::Open => Some("open"),
        SentState::Resolved => Some("resolved"),
        SentState::Muted => Some("muted"),
    }));
    let notes = Vec::from_iter(changes.iter().map(|change| change.note.as_str()));
    transaction.query(sql, &[&ids, &states, &notes]).await?.iter().map(read_alert).collect()
}

/// Empty unless a change is unsent.
async fn list_recent(client: &impl Sql) -> Result<Vec<RecentAlert>, DatabaseError> {
    let sql = "
        SELECT alert_id, kind, subject, name, details, opened_at, resolved_at, told,
               coalesce(resolved_at, now()) > now() - interval '1 minute' AS is_current,
               resolved_at IS NOT NULL AND coalesce(told, 'open') = 'open' AND EXISTS (
                   SELECT FROM alerts AS l
                    WHERE l.kind = a.kind AND l.subject = a.subject AND l.alert_id <> a.alert_id AND l.opened_at >= a.resolved_at
               ) AS is_superseded
          FROM alerts AS a
         WHERE (coalesce(told, 'open') = 'open' OR coalesce(resolved_at, now()) > now() - interval '1 minute')
           AND EXISTS (SELECT FROM alerts WHERE told IS NULL OR (told = 'open' AND resolved_at IS NOT NULL))
         ORDER BY opened_at, name, subject";
    let mut recent = Vec::new();
    for row in client.query(sql, &[]).await? {
        let sent = match row.try_get::<_, Option<&str>>("told")? {
            None => SentState::Unsent,
            Some("open") => SentState::Open,
            Some("resolved") => SentState::Resolved,
            Some(_) => SentState::Muted,
        };
        let is_current = row.try_get("is_current")?;
        let is_superseded = row.try_get("is_superseded")?;
        recent.push(RecentAlert { alert: read_alert(&row)?, sent, is_current, is_superseded });
    }
    Ok(recent)
}

/// The open alerts that are not muted, oldest first, each with whether its event has been enqueued.
pub async fn list_unmuted(client: &impl Sql) -> Result<Vec<(Alert, bool)>, DatabaseError> {
    let sql = "
        SELECT alert_id, kind, subject, name, details, opened_at, resolved_at, told IS NOT NULL AS is_enqueued
          FROM alerts
         WHERE resolved_at IS NULL AND told IS DISTINCT FROM 'muted'
         ORDER BY opened_at
         LIMIT 1000";
    client.query(sql, &[]).await?.iter().map(|row| Ok((read_alert(row)?, row.try_get("is_enqueued")?))).collect()
}
