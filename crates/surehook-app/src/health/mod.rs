//! The health of endpoints and repositories. `Assessment::of` derives it from their problems, for every list and page.
//!
//! The problems are the open alerts, and those that the stored state shows directly. As in `doctor`, the stored state is
//! newer than its alerts, so health changes at once, and also while no server is running.

pub mod alerts;
pub(crate) mod contexts;
mod endpoints;
mod repositories;
pub(crate) mod rescues;
pub mod sql;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use surehook_core::model::alerts::Alert;
use surehook_core::model::alerts::problem::{Kind, Problem, Severity};
use surehook_runtime::Database;
use surehook_store::endpoints::build_policies;
use utoipa::ToSchema;
use uuid::Uuid;

pub(crate) use self::endpoints::EndpointProblems;
pub(crate) use self::repositories::of_repositories;
use self::sql::MissingBuilds;
use crate::AppError;
use crate::wording::count;

/// Whether the webhooks of an endpoint or a repository arrive and are built. The first value that applies is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
#[schema(as = EndpointHealth)]
pub enum HealthState {
    Removed,
    Paused,
    /// A dead letter blocks a lane, or the repository is held, until an operator acts.
    Blocked,
    /// A delivery is being retried, nothing has succeeded since the last dead letter, or pushes cannot be captured.
    Failing,
    /// A delivery has been pending for over a minute without an error, or polls are late.
    Delayed,
    /// Deliveries succeed, but another problem remains, such as dead letters or missing builds.
    Degraded,
    /// Nothing has been delivered to the endpoint, or pushed to the repository.
    New,
    Healthy,
}

/// A current problem of an endpoint or a repository.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct HealthProblem {
    /// The kind of problem, as in alerts.
    pub kind: String,
    /// `critical`, `error`, `warning` or `notice`. A failure is a `warning` for as long as a retry may fix it.
    pub severity: String,
    /// A description of the problem.
    pub details: String,
}

impl HealthProblem {
    /// Whether it needs an operator now.
    pub fn is_urgent(&self) -> bool {
        [Severity::Critical, Severity::Error].iter().any(|urgent| self.severity == urgent.as_str())
    }

    /// Whether it delays or loses no webhook.
    pub fn is_notice(&self) -> bool {
        Kind::parse(&self.kind).is_some_and(|kind| effect(kind) == HealthState::Healthy)
    }
}

/// The problems in a few words, such as "build missing, dead letters". Omits those that the health itself names.
pub fn causes(problems: &[HealthProblem]) -> String {
    let mut causes = Vec::new();
    for problem in problems {
        let cause = match Kind::parse(&problem.kind) {
            Some(Kind::EndpointFailing | Kind::OldestPending | Kind::EndpointPaused) => continue,
            Some(Kind::EndpointUnmatched | Kind::EndpointUnused) => "matches nothing".to_owned(),
            _ => problem.kind.replace('_', " "),
        };
        if !causes.contains(&cause) {
            causes.push(cause);
        }
    }
    causes.join(", ")
}

/// The health with its causes, such as "degraded (build missing)".
pub fn summary(health: HealthState, problems: &[HealthProblem]) -> String {
    let causes = causes(problems);
    if causes.is_empty() { health.to_string() } else { format!("{health} ({causes})") }
}

/// The health of one endpoint or repository, and the problems behind it.
#[derive(Clone, Debug)]
pub(crate) struct Assessment {
    pub(crate) health: HealthState,
    /// Worst first.
    pub(crate) problems: Vec<HealthProblem>,
}

impl Assessment {
    /// `otherwise` is the health without any problem.
    fn of(otherwise: HealthState, mut problems: Vec<Problem>) -> Self {
        if otherwise == HealthState::Removed {
            problems.clear();
        }
        problems.sort_by_key(|problem| (problem.is_tentative, effect(problem.kind)));
        let health = problems.iter().map(|problem| effect(problem.kind)).fold(otherwise, HealthState::min);
        let view = |problem: Problem| {
            let severity = if problem.is_tentative { Severity::Warning.as_str() } else { problem.kind.severity_name() };
            HealthProblem { kind: problem.kind.name().into(), severity: severity.into(), details: problem.details }
        };
        Self { health, problems: problems.into_iter().map(view).collect() }
    }
}

/// The best health that a subject with this problem can have. No kind that opens an alert leaves it healthy.
fn effect(kind: Kind) -> HealthState {
    match kind {
        // No build is known to be lost, so these notices are no alerts.
        Kind::RescuesRepeated | Kind::RepositoriesUnwatched => HealthState::Degraded,
        _ if kind.severity().is_none() => HealthState::Healthy,
        _ if kind.covers_other_subjects() => HealthState::Failing,
        Kind::RepositoryHeld | Kind::CaptureSuspended => HealthState::Blocked,
        Kind::EndpointFailing
        | Kind::EndpointGone
        | Kind::EndpointInvalid
        | Kind::AlertEndpointFailing
        | Kind::CircuitOpen
        | Kind::RepositoryUnavailable
        | Kind::CaptureFailing
        | Kind::PushesFailing
        | Kind::RemoteUnreachable
        | Kind::RemoteRejected
        | Kind::RemoteRefsMissing
        | Kind::ForgeRejected => HealthState::Failing,
        Kind::OldestPending | Kind::PollsOverdue | Kind::HooksRejected => HealthState::Delayed,
        _ => HealthState::Degraded,
    }
}

/// The missing builds of these endpoints or repositories, each with the name of its endpoint. As in `doctor`, only
/// endpoints that still have a deadline count.
async fn missing_builds(database: &Database, ids: &[Uuid]) -> Result<Vec<(MissingBuilds, String)>, AppError> {
    let missing = sql::missing_builds(&database.session().await?, ids).await?;
    if missing.is_empty() {
        return Ok(Vec::new());
    }
    let endpoint_ids = Vec::from_iter(missing.iter().map(|builds| builds.endpoint_id));
    let policies = build_policies::in_force_among(database, &endpoint_ids).await?;
    let named = |builds: MissingBuilds| {
        let policy = policies.iter().find(|policy| policy.endpoint_id == builds.endpoint_id)?;
        Some((builds, policy.endpoint_name.clone()))
    };
    Ok(missing.into_iter().filter_map(named).collect())
}

fn builds_problem(endpoint: &str, builds: i64) -> Problem {
    let details = format!("{} missing at endpoint {endpoint}", count(builds, "build is", "builds are"));
    Problem::new(Kind::BuildMissing, endpoint, endpoint, details)
}

/// `None` for a kind that a newer version added.
fn alert_problem(alert: &Alert) -> Option<Problem> {
    Some(Problem::new(Kind::parse(&alert.kind)?, &alert.subject, &alert.name, &alert.details))
}
