//! The current state of the installation, with problems first.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_capture::routing::Routing;
use surehook_core::model::alerts::delivery::EndpointFacts;
use surehook_core::model::alerts::problem::Problem;
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::store::endpoints::endpoint_lists::{self, EndpointBatch, EndpointColumns};
use surehook_outbox::store::jobs;
use surehook_runtime::{DatabaseError, admission};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::builds::unbuilt_heads::{self, UnbuiltHeadView};
use crate::health::alerts::AlertView;
use crate::health::sql::delivery;
use crate::health::{Assessment, EndpointProblems, HealthProblem, HealthState};
use crate::views::mask::Mask;
use crate::{App, AppError, Page, PageRequest, alerts, time};

const ALERTS_SHOWN: u32 = 100;

/// Open alerts, undelivered work and the health of each endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Overview {
    /// The database's time when this was read.
    pub as_of: Timestamp,
    /// The first page of open alerts.
    pub alerts: Page<AlertView>,
    /// What the responding process has detected, but has no open alert: notices, and problems that it could not store.
    pub problems: Vec<ProblemView>,
    /// Pending deliveries, including those of published events that await fan-out.
    pub pending: i64,
    /// Determined from each endpoint's 100 lanes that are due first, and the 100 that are due last.
    pub oldest_pending_at: Option<Timestamp>,
    /// Dead letters awaiting replay or dismissal, including those of removed endpoints.
    pub dead_letters: i64,
    /// Those that need no replay, because they are outdated or their endpoint was removed.
    #[serde(default)]
    pub obsolete_letters: i64,
    /// Workers with a recent heartbeat.
    pub workers: i64,
    pub jobs_running: i64,
    /// Worst health first, then by name.
    pub endpoints: Vec<EndpointSummary>,
    /// Up to 500 findings of the checks of builds that still lack their build: first those that can alert.
    pub unbuilt_heads: Vec<UnbuiltHeadView>,
}

/// A problem without an alert.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ProblemView {
    pub kind: String,
    /// `critical`, `error`, `warning` or `notice`.
    pub severity: String,
    /// The condition that this kind stands for.
    pub cause: String,
    /// The description of one problem of this kind.
    pub details: String,
    /// The number of problems of this kind.
    pub count: usize,
    pub what_to_do: Vec<String>,
}

row_view! {
    /// The health of an endpoint.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub struct EndpointSummary from (endpoint: Endpoint, backlog: &EndpointFacts, assessment: Assessment) {
        /// Whether it receives alerts instead of events.
        pub is_for_alerts: bool = endpoint.purpose().duty.carries_alerts(),
        /// Whether it leaves a repository's webhooks to the forge.
        pub withholds_webhooks: bool = endpoint.purpose().duty.leaves_to_forge(),
        /// Whether it sends no webhooks, and only alerts about missing builds.
        pub only_alerts: bool = endpoint.purpose().duty.sends_nothing(),
        pub endpoint_id: Uuid,
        pub name: String,
        pub health: HealthState = assessment.health,
        /// The problems from which `health` is derived, worst first.
        pub problems: Vec<HealthProblem> = assessment.problems,
        /// False if it is healthy or new.
        pub needs_attention: bool = rank(assessment.health) < rank(HealthState::Healthy),
        pub pending: i64 = backlog.pending,
        pub oldest_pending_at: Option<Timestamp> = backlog.oldest_pending_at,
        pub dead_letters: i64 = backlog.dead_letters,
        #[serde(skip)]
        obsolete_letters: i64 = backlog.obsolete_letters(),
        /// The latest error of a pending delivery or a dead letter, with credentials masked.
        pub last_error: Option<String> = backlog.latest_error().map(|(_, error)| Mask::Hide.text(error)),
        pub last_success_at: Option<Timestamp>,
    }
}

pub async fn show(app: &App) -> Result<Overview, AppError> {
    let mut endpoints = Vec::new();
    for batch in endpoint_lists::all_batches(&app.database, true).await? {
        endpoints.extend(admission::transient(summaries(app, &batch)).await?);
    }
    let as_of = time::now(app).await?;

    // The totals include removed endpoints.
    let pending = endpoints.iter().map(|endpoint| endpoint.pending).sum();
    let oldest_pending_at = endpoints.iter().filter_map(|endpoint| endpoint.oldest_pending_at).min();
    let dead_letters = endpoints.iter().map(|endpoint| endpoint.dead_letters).sum();
    let obsolete_letters = endpoints.iter().map(|endpoint| endpoint.obsolete_letters).sum();

    endpoints.retain(|endpoint| endpoint.health != HealthState::Removed);
    endpoints.sort_by_key(|endpoint| rank(endpoint.health));
    let alerts = alerts::list(app, alerts::AlertQuery::default(), PageRequest::first(ALERTS_SHOWN)).await?;

    Ok(Overview {
        as_of,
        problems: without_alerts(app.problems.all(), &alerts.items),
        alerts,
        pending,
        oldest_pending_at,
        dead_letters,
        obsolete_letters,
        workers: delivery::workers_alive(&app.database).await?,
        jobs_running: jobs::count_running(&app.database).await?,
        endpoints,
        unbuilt_heads: unbuilt_heads::list(app).await?,
    })
}

async fn summaries(app: &App, batch: &EndpointBatch) -> Result<Vec<EndpointSummary>, AppError> {
    let endpoints = batch.read(&app.database, EndpointColumns::Subscription).await?;
    let ids: Vec<Uuid> = endpoints.iter().map(|endpoint| endpoint.endpoint_id).collect();
    let backlogs = delivery::of_endpoints(&app.database, &ids).await?;
    let invalid = invalid_endpoints(app, &ids).await?;
    let problems = EndpointProblems::read(app, &endpoints).await?;
    let mut summaries = Vec::new();
    for (endpoint, backlog) in endpoints.into_iter().zip(&backlogs) {
        let assessment = problems.assess(&endpoint, backlog, invalid.contains(&endpoint.endpoint_id));
        summaries.push(EndpointSummary::new(endpoint, backlog, assessment));
    }
    Ok(summaries)
}

/// One view per kind.
fn without_alerts(mut problems: Vec<Problem>, open: &[AlertView]) -> Vec<ProblemView> {
    problems.retain(|problem| open.iter().all(|alert| alert.kind != problem.kind.name()));
    problems.sort_by_key(|problem| problem.kind);
    let view = |same: &[Problem]| ProblemView {
        kind: same[0].kind.name().into(),
        severity: same[0].kind.severity_name().into(),
        cause: same[0].kind.cause().into(),
        details: same[0].details.clone(),
        count: same.len(),
        what_to_do: same[0].advice(),
    };
    problems.chunk_by(|one, other| one.kind == other.kind).map(view).collect()
}

/// Those of these endpoints whose stored filter or templates cannot be read.
async fn invalid_endpoints(app: &App, ids: &[Uuid]) -> Result<Vec<Uuid>, AppError> {
    let session = app.database.session().await?;
    let routings = match Routing::load_many(&session, ids).await {
        // A secret that cannot be decrypted must not hide the overview. The check of secrets reports it.
        Err(DatabaseError::Unsuitable(_)) => Vec::new(),
        routings => routings?,
    };
    Ok(ids.iter().zip(routings).filter(|(_, routing)| routing.error.is_some()).map(|(id, _)| *id).collect())
}

fn rank(health: HealthState) -> u8 {
    match health {
        HealthState::Blocked => 0,
        HealthState::Failing => 1,
        HealthState::Delayed => 2,
        HealthState::Degraded => 3,
        HealthState::Paused => 4,
        HealthState::Healthy | HealthState::New | HealthState::Removed => 5,
    }
}
