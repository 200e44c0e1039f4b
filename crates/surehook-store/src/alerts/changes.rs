//! Opens and resolves alerts in bulk, and reads them as problems.

use surehook_core::model::alerts::Alert;
use surehook_core::model::alerts::message::title;
use surehook_core::model::alerts::problem::{Cause, Kind, Listing, OpenProblem, Problem, subject_id};
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, Statement, fragment, statement};

use super::{ALERT_COLUMNS, members_json, partial_marker, read_alert, receivers};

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
/// If it has neither a cause nor members, its alert keeps the ones that it had.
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
    let cause = |problem: &&Problem| {
        let has_members = !problem.members.is_empty() || problem.listing == Listing::Partial;
        let is_unknown = problem.is_tentative && problem.cause == Cause::Unspecified && !has_members;
        (!is_unknown).then(|| problem.cause.to_string())
    };
    let causes = Vec::from_iter(alerting.iter().map(cause));
    let members = Vec::from_iter(alerting.iter().copied().map(members_json));
    let titles = Vec::from_iter(alerting.iter().copied().map(title::of_problem));
    statement!(OPEN_ALERTS = include_str!("sql/changes_open.sql"));
    if !alerting.is_empty() {
        let params: Params<'_> =
            &[&kinds, &subjects, &details, &names, &tentative, &causes, &members, &titles, &source, &PROCESS_SOURCE];
        client.run(&OPEN_ALERTS, params).await?;
    }
    statement!(
        RESOLVE_OTHER_ALERTS = "
        UPDATE alerts SET resolved_at = greatest(now(), opened_at)
         WHERE resolved_at IS NULL AND (kind = ANY ($1) OR source = $4)
           AND (kind, subject) NOT IN (SELECT p.kind, p.subject
                                         FROM unnest($2::text[], $3::text[]) AS p (kind, subject))"
    );
    client.run(&RESOLVE_OTHER_ALERTS, &[&owned, &kinds, &subjects, &source]).await.map(drop)
}

/// Resolves the drift alerts that no scan has renewed for `drift_quiet_s`, and the alerts of processes that have ended.
pub async fn expire(client: &impl Sql, drift_quiet_s: u32) -> Result<(), DatabaseError> {
    statement!(
        EXPIRE_ALERTS = "
        UPDATE alerts SET resolved_at = greatest(now(), opened_at)
         WHERE resolved_at IS NULL
           AND (kind = 'drift' AND seen_at < clock_timestamp() - $1 * interval '1 second'
                OR starts_with(source, $2) AND seen_at < clock_timestamp() - interval '3 minutes')"
    );
    client.run(&EXPIRE_ALERTS, &[&f64::from(drift_quiet_s), &PROCESS_SOURCE]).await.map(drop)
}

/// The sources that have an open alert.
pub async fn open_sources(client: &impl Sql) -> Result<Vec<String>, DatabaseError> {
    statement!(
        LIST_OPEN_SOURCES = "SELECT DISTINCT source FROM alerts WHERE resolved_at IS NULL AND source IS NOT NULL"
    );
    client.fetch_column(&LIST_OPEN_SOURCES, &[]).await
}

/// The open alerts as problems, oldest first. Omits the kinds of a later release.
pub async fn list_open(client: &impl Sql) -> Result<Vec<OpenProblem>, DatabaseError> {
    statement!(LIST_OPEN = OPEN_PROBLEMS, CONDITION = "true");
    read_open(client, &LIST_OPEN, &[]).await
}

/// The open alerts of these kinds, as problems.
pub async fn open_of_kinds(client: &impl Sql, kinds: &[Kind]) -> Result<Vec<Problem>, DatabaseError> {
    let names = Vec::from_iter(kinds.iter().map(|kind| kind.name()));
    statement!(LIST_OPEN_OF_KINDS = OPEN_PROBLEMS, CONDITION = "kind = ANY ($1)");
    let open = read_open(client, &LIST_OPEN_OF_KINDS, &[&names]).await?;
    Ok(open.into_iter().map(|open| open.problem).collect())
}

/// The open alerts of these kinds from `source`, as problems.
pub async fn open_problems(client: &impl Sql, source: &str, kinds: &[Kind]) -> Result<Vec<Problem>, DatabaseError> {
    let names = Vec::from_iter(kinds.iter().map(|kind| kind.name()));
    statement!(LIST_OPEN_OF_SOURCE = OPEN_PROBLEMS, CONDITION = "source = $1 AND kind = ANY ($2)");
    let open = read_open(client, &LIST_OPEN_OF_SOURCE, &[&source, &names]).await?;
    Ok(open.into_iter().map(|open| open.problem).collect())
}

/// The open `circuit_open` alerts of endpoints that have pending deliveries and have not accepted one since. A circuit
/// ends with its worker, which is no evidence that the endpoint has recovered.
pub async fn unrecovered_endpoints(client: &impl Sql) -> Result<Vec<Problem>, DatabaseError> {
    statement!(LIST_OPEN_CIRCUITS = OPEN_PROBLEMS, CONDITION = "kind = 'circuit_open'");
    let alerts = read_open(client, &LIST_OPEN_CIRCUITS, &[]).await?;
    if alerts.is_empty() {
        return Ok(Vec::new());
    }
    let ids = Vec::from_iter(alerts.iter().filter_map(|alert| subject_id(&alert.problem.subject)));
    let receivers = receivers::states(client, &ids).await?;
    let is_unrecovered = |alert: &OpenProblem| {
        let receiver = receivers.iter().find(|found| Some(found.endpoint_id) == subject_id(&alert.problem.subject));
        receiver.is_some_and(|receiver| receiver.has_work && receiver.last_success_at <= Some(alert.opened_at))
    };
    Ok(alerts.into_iter().filter(is_unrecovered).map(|alert| alert.problem).collect())
}

/// The open alerts that meet `{CONDITION}`, with the columns that [`read_open`] needs.
const OPEN_PROBLEMS: Fragment = fragment!(
    "SELECT {ALERT_COLUMNS}, cause, members::text AS members, is_tentative,
            EXISTS (SELECT FROM alert_pages WHERE page_id = a.alert_id) AS has_page
       FROM alerts AS a WHERE resolved_at IS NULL AND {CONDITION} ORDER BY opened_at, name, subject, kind",
    ALERT_COLUMNS
);

async fn read_open(
    client: &impl Sql,
    statement: &Statement,
    params: Params<'_>,
) -> Result<Vec<OpenProblem>, DatabaseError> {
    let mut open = Vec::new();
    for row in client.fetch_all(statement, params).await? {
        let Alert { alert_id, kind, subject, name, details, opened_at, .. } = read_alert(&row)?;
        let Some(kind) = Kind::parse(&kind) else { continue };
        let cause: Option<&str> = row.try_get("cause")?;
        let marker = partial_marker(&subject);
        let mut problem = Problem {
            is_tentative: row.try_get("is_tentative")?,
            cause: cause.map(Cause::parse).unwrap_or_default(),
            members: serde_json::from_str(row.try_get("members")?).unwrap_or_default(),
            ..Problem::new(kind, subject, name, details)
        };
        if cause.is_none() {
            problem.listing = Listing::Unknown;
        } else if problem.members.contains(&marker) {
            problem.members.retain(|member| *member != marker);
            problem.listing = Listing::Partial;
        }
        open.push(OpenProblem { problem, alert_id, opened_at, has_page: row.try_get("has_page")? });
    }
    Ok(open)
}
