//! Finds the problems of endpoints.

use std::collections::HashMap;

use jiff::Timestamp;
use surehook_core::model::alerts::Alert;
use surehook_core::model::alerts::delivery::EndpointFacts;
use surehook_core::model::alerts::problem::{Kind, NOTICE, Problem, subject_id};
use surehook_outbox::model::endpoint::{Endpoint, EndpointState};
use surehook_store::endpoints::build_policies;
use surehook_store::endpoints::scopes::{self, UnmatchedEndpoint};
use uuid::Uuid;

use super::sql;
use super::{Assessment, HealthState, alert_problem, builds_problem, contexts, missing_builds, rescues};
use crate::{App, AppError, time};

/// What is read once for the health of any number of endpoints.
#[derive(Default)]
pub(crate) struct EndpointProblems {
    pub(crate) now: Timestamp,
    alerts: HashMap<Uuid, Vec<Alert>>,
    missing_builds: HashMap<Uuid, i64>,
    repeated_rescues: HashMap<Uuid, Problem>,
    unmatched_statuses: HashMap<Uuid, Problem>,
    unmatched: HashMap<Uuid, Vec<UnmatchedEndpoint>>,
}

impl EndpointProblems {
    pub(crate) async fn read(app: &App, endpoints: &[Endpoint]) -> Result<Self, AppError> {
        let ids = Vec::from_iter(endpoints.iter().map(|endpoint| endpoint.endpoint_id));
        let now = time::now(app).await?;
        let mut found = Self { now, ..Self::default() };
        for (missing, _) in missing_builds(&app.database, &ids).await? {
            *found.missing_builds.entry(missing.endpoint_id).or_default() += missing.builds;
        }
        let policies = build_policies::in_force_among(&app.database, &ids).await?;
        found.unmatched_statuses.extend(contexts::check(&app.database, &policies).await?);
        let session = app.database.session().await?;
        let subjects = Vec::from_iter(ids.iter().map(Uuid::to_string));
        for alert in sql::open_alerts(&session, &subjects).await? {
            found.alerts.entry(subject_id(&alert.subject).unwrap_or_default()).or_default().push(alert);
        }
        for scope in scopes::unmatched(&session, endpoints).await? {
            found.unmatched.entry(scope.endpoint_id).or_default().push(scope);
        }
        for endpoint in endpoints.iter().filter(|endpoint| endpoint.purpose().duty.rescues()) {
            if let Some(problem) = rescues::check(&session, endpoint.endpoint_id, &endpoint.name).await? {
                found.repeated_rescues.insert(endpoint.endpoint_id, problem);
            }
        }
        Ok(found)
    }

    /// The scopes of an endpoint that match no repository.
    pub(crate) fn unmatched(&self, endpoint_id: Uuid) -> &[UnmatchedEndpoint] {
        self.unmatched.get(&endpoint_id).map_or(&[], Vec::as_slice)
    }

    /// `is_invalid` says that its stored filter or templates cannot be read.
    pub(crate) fn assess(&self, endpoint: &Endpoint, backlog: &EndpointFacts, is_invalid: bool) -> Assessment {
        let id = endpoint.endpoint_id;
        let name = endpoint.name.as_str();
        let mut problems = backlog.listed_problems(self.now);
        problems.extend(self.missing_builds.get(&id).map(|builds| builds_problem(name, *builds)));
        problems.extend(self.repeated_rescues.get(&id).cloned());
        problems.extend(self.unmatched_statuses.get(&id).cloned());
        if is_invalid {
            let details = format!("the stored filter or templates of endpoint {name} cannot be read");
            problems.push(Problem::new(Kind::EndpointInvalid, id, name, details));
        }
        for scope in self.unmatched(id).iter().filter(|scope| scope.expects_pushes || !scope.has_other_matches) {
            let kind = if scope.expects_pushes { Kind::EndpointUnmatched } else { Kind::EndpointUnused };
            problems.push(Problem::new(kind, id, name, &scope.problem));
        }
        if endpoint.state == EndpointState::Paused {
            problems.push(Problem::new(Kind::EndpointPaused, id, name, format!("endpoint {name} is paused")));
        }
        let alerts = self.alerts.get(&id).into_iter().flatten();
        let current = Vec::from_iter(alerts.filter(|alert| is_current(alert, backlog, &problems)));
        problems.extend(current.into_iter().filter_map(alert_problem));
        let otherwise = match endpoint.state {
            EndpointState::Removed => HealthState::Removed,
            EndpointState::Paused => HealthState::Paused,
            EndpointState::Active if backlog.lanes_blocked > 0 => HealthState::Blocked,
            // It can work for months without a request.
            EndpointState::Active if endpoint.purpose().duty.leaves_to_forge() => HealthState::Healthy,
            EndpointState::Active if endpoint.last_success_at.is_none() => HealthState::New,
            EndpointState::Active => HealthState::Healthy,
        };
        let mut assessment = Assessment::of(otherwise, problems);
        if endpoint.purpose().audience.is_customer() {
            assessment.problems.iter_mut().for_each(|problem| problem.severity = NOTICE.into());
        }
        assessment
    }
}

/// Whether an open alert adds something to the problems that the stored state shows, which has not overtaken it.
fn is_current(alert: &Alert, facts: &EndpointFacts, shown: &[Problem]) -> bool {
    use Kind::{BuildMissing, CircuitOpen, DeadLetters, EndpointFailing, EndpointGone, EndpointInvalid, OldestPending};
    let is_shown = |kind| shown.iter().any(|problem| problem.kind == kind);
    match Kind::parse(&alert.kind) {
        Some(BuildMissing | DeadLetters | EndpointFailing | EndpointGone | EndpointInvalid) => false,
        Some(Kind::StatusesUnmatched) => false,
        Some(CircuitOpen) => facts.last_success_at < Some(alert.opened_at) && !is_shown(CircuitOpen),
        // The server may have a lower threshold than a list.
        Some(OldestPending) => {
            let still_waits = facts.oldest_pending_at.is_some_and(|since| since <= alert.opened_at);
            still_waits && !is_shown(OldestPending) && !is_shown(EndpointFailing)
        }
        Some(Kind::AlertEndpointFailing) => !facts.is_active(),
        _ => true,
    }
}
