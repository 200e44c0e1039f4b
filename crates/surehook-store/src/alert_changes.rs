//! Opens and resolves alerts in bulk, and selects the changes to send.

use surehook_core::model::alert::Alert;
use surehook_core::model::problem::{Kind, Problem};
use surehook_outbox::store::{DatabaseError, Sql};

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

/// Marks unsent state changes as sent, and returns them in the order in which they happened.
///
/// A pager keeps one incident per subject, so a late resolve would close a newer alert. For the same reason, an alert that
/// was resolved and reopened before it was sent is muted.
///
/// An alert that another one explains waits until a minute after that one has resolved, which lets a backlog drain. If
/// it resolves first, it is muted. Of two alerts that explain each other, the older is sent.
pub async fn take_unsent(transaction: &impl Sql, mute: &[String]) -> Result<Vec<Alert>, DatabaseError> {
    let sql = "
        WITH unsent AS (
            SELECT a.alert_id, a.told IS NULL AND EXISTS (
                       SELECT FROM unnest($2::text[], $3::text[], $4::boolean[], $5::boolean[]) AS r (effect, cause, is_global, is_mutual)
                         JOIN alerts AS c ON c.kind = r.cause AND (r.is_global OR c.subject = a.subject)
                        WHERE r.effect = a.kind AND coalesce(c.resolved_at, now()) > now() - interval '1 minute'
                          AND (c.told IN ('open', 'resolved') OR c.told IS NULL AND c.kind <> ALL ($1)
                               AND (NOT r.is_mutual OR (c.opened_at, c.kind) < (a.opened_at, a.kind)))) AS is_explained
              FROM alerts AS a WHERE a.told IS NULL OR (a.told = 'open' AND a.resolved_at IS NOT NULL)
        ), changed AS (
            UPDATE alerts AS a SET told = CASE
                   WHEN told IS NOT NULL THEN 'resolved'
                   WHEN kind = ANY ($1) OR is_explained THEN 'muted'
                   WHEN EXISTS (SELECT FROM alerts AS l WHERE l.kind = a.kind AND l.subject = a.subject AND l.alert_id <> a.alert_id AND l.opened_at >= a.resolved_at) THEN 'muted'
                   ELSE 'open' END
              FROM unsent AS u WHERE u.alert_id = a.alert_id AND NOT (is_explained AND resolved_at IS NULL)
            RETURNING a.alert_id, kind, subject, name, details, opened_at, CASE told WHEN 'resolved' THEN resolved_at END AS resolved_at, told
        )
        SELECT alert_id, kind, subject, name, details, opened_at, resolved_at
          FROM changed
         WHERE told <> 'muted'
         ORDER BY coalesce(resolved_at, opened_at), resolved_at";
    let pairs = || Kind::ALL.iter().flat_map(|effect| effect.explained_by().iter().map(move |cause| (*effect, *cause)));
    let (effects, causes): (Vec<&str>, Vec<&str>) =
        pairs().map(|(effect, cause)| (effect.name(), cause.name())).unzip();
    let (global, mutual): (Vec<bool>, Vec<bool>) =
        pairs().map(|(effect, cause)| (cause.covers_all_subjects(), cause.explained_by().contains(&effect))).unzip();
    transaction.query(sql, &[&mute, &effects, &causes, &global, &mutual]).await?.iter().map(read_alert).collect()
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
