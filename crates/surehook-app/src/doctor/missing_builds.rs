//! Checks that no expected build is missing, and keeps the alerts about missing builds up to date.

use jiff::Timestamp;
use surehook_core::model::build_alerts::{self as rules, BuildAlert, Misses};
use surehook_core::model::problem::{Kind, Problem};
use surehook_outbox::Database;
use surehook_outbox::internal::endpoints::{self, BuildDeadline};
use surehook_outbox::store::operate::database_time;
use surehook_store::build_alerts::{self, AlertChanges, AlertUpdate};
use uuid::Uuid;

use super::missing_builds_text::describe;
use super::{Finding, Purpose};
use crate::AppError;
use crate::wording::count;

pub(super) async fn check(database: &Database, purpose: Purpose) -> Result<Vec<Finding>, AppError> {
    match purpose {
        Purpose::Report => report(database).await,
        // These alerts depend on what the earlier ones have reported, so findings cannot express them.
        Purpose::Alerts => Box::pin(update_alerts(database)).await.map(|()| Vec::new()),
    }
}

/// Reports the missing builds as their alerts do, including those that have none yet. Changes nothing.
async fn report(database: &Database) -> Result<Vec<Finding>, AppError> {
    let deadlines = endpoints::build_deadlines(database).await?;
    let affected = build_alerts::affected_endpoints(&database.session().await?).await?;
    let mut findings = Vec::new();
    for deadline in deadlines.iter().filter(|deadline| affected.contains(&deadline.endpoint_id)) {
        let state = EndpointMisses::read(database, deadline).await?;
        let mut alerts = state.kept(database).await?;
        alerts.extend(state.new_alert(database).await?);
        findings.extend(alerts.iter().map(|alert| Finding::problem(problem(alert))));
    }
    if findings.is_empty() && !deadlines.is_empty() {
        let endpoints = count(deadlines.len(), "endpoint", "endpoints");
        findings.push(Finding::ok("builds", format!("none missing at {endpoints} with a deadline")));
    }
    Ok(findings)
}

/// Opens, updates and resolves the alerts. Several processes may run it at once.
async fn update_alerts(database: &Database) -> Result<(), AppError> {
    build_alerts::record_misses(database).await?;
    let affected = build_alerts::affected_endpoints(&database.session().await?).await?;
    let deadlines = endpoints::build_deadlines(database).await?;
    for endpoint_id in affected {
        let Some(deadline) = deadlines.iter().find(|deadline| deadline.endpoint_id == endpoint_id) else {
            build_alerts::resolve_all(&database.session().await?, endpoint_id).await?;
            continue;
        };
        let state = EndpointMisses::read(database, deadline).await?;
        let is_due = rules::next_alert_at(&state.alerts, &state.misses).is_some_and(|due_at| due_at <= state.now);
        let over = state.open_alerts().filter(|alert| rules::is_over(alert, &state.misses));
        let resolved = over.map(|alert| alert.alert_id).collect();
        let kept = state.kept(database).await?;
        let opened = if is_due { state.new_alert(database).await? } else { None };
        build_alerts::apply(database, endpoint_id, &state.alerts, &AlertChanges { resolved, kept, opened }).await?;
    }
    Ok(())
}

fn problem(alert: &AlertUpdate) -> Problem {
    Problem::new(Kind::BuildMissing, &alert.subject, &alert.name, &alert.details)
}

/// The missing builds of one endpoint, and its alerts.
struct EndpointMisses<'a> {
    deadline: &'a BuildDeadline,
    now: Timestamp,
    alerts: Vec<BuildAlert>,
    /// Those that join an open alert have its id.
    misses: Vec<Misses>,
    /// For each of `misses`, whether it is stored without an alert.
    is_new: Vec<bool>,
}

impl<'a> EndpointMisses<'a> {
    async fn read(database: &Database, deadline: &'a BuildDeadline) -> Result<Self, AppError> {
        let now = database_time(database).await?;
        let session = database.session().await?;
        let alerts = build_alerts::alerts(&session, deadline.endpoint_id).await?;
        let mut misses = build_alerts::misses(&session, deadline, now).await?;
        let is_new = misses.iter().map(|group| group.alert_id.is_none()).collect();
        rules::join(&alerts, &mut misses);
        Ok(Self { deadline, now, alerts, misses, is_new })
    }

    fn open_alerts(&self) -> impl Iterator<Item = &BuildAlert> {
        self.alerts.iter().filter(|alert| alert.is_open)
    }

    /// The open alerts that still have missing builds.
    async fn kept(&self, database: &Database) -> Result<Vec<AlertUpdate>, AppError> {
        let mut kept = Vec::new();
        for alert in self.alerts.iter().filter(|alert| alert.is_open && !rules::is_over(alert, &self.misses)) {
            let own = self.misses_of(Some(alert.alert_id));
            kept.push(AlertUpdate {
                alert_id: alert.alert_id,
                subject: alert.subject.clone(),
                name: self.deadline.name.clone(),
                details: describe(database, self.deadline, &own).await?,
                added: self.added_to(Some(alert.alert_id)),
            });
        }
        Ok(kept)
    }

    /// The alert for the misses that belong to none.
    async fn new_alert(&self, database: &Database) -> Result<Option<AlertUpdate>, AppError> {
        let waiting = self.misses_of(None);
        if waiting.is_empty() {
            return Ok(None);
        }
        let alert_id = Uuid::new_v4();
        let endpoint_id = self.deadline.endpoint_id;
        let is_only = self.open_alerts().next().is_none();
        let subject = if is_only { endpoint_id.to_string() } else { format!("{endpoint_id}:{alert_id}") };
        let details = describe(database, self.deadline, &waiting).await?;
        Ok(Some(AlertUpdate {
            alert_id,
            subject,
            name: self.deadline.name.clone(),
            details,
            added: self.added_to(None),
        }))
    }

    fn misses_of(&self, alert_id: Option<Uuid>) -> Vec<&Misses> {
        self.misses.iter().filter(|group| group.alert_id == alert_id).collect()
    }

    fn added_to(&self, alert_id: Option<Uuid>) -> Vec<Uuid> {
        let added =
            self.misses.iter().zip(&self.is_new).filter(|(group, is_new)| **is_new && group.alert_id == alert_id);
        added.map(|(group, _)| group.repository_id).collect()
    }
}
