//! The current state of a push's build at each endpoint.

use std::collections::{HashMap, HashSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::build::{BuildTarget, Coverage, Expectation, ExpectationState};
use surehook_core::model::status::{CommitStatus, StatusState};
use surehook_outbox::internal::endpoints::{self, BuildDeadline};
use surehook_store::{build_checks, expected_builds};
use utoipa::ToSchema;
use uuid::Uuid;

use super::checker::COMMIT_DELAY_MAX;
use crate::{App, AppError};

/// The most statuses of later pushes that are read.
const LATER_MAX: i64 = 5_000;

/// The state of a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub(crate) enum BuildState {
    Expected,
    Running,
    Passed,
    Failed,
    /// A later push that does not contain the commit has a result.
    Superseded,
    Missing,
    Dismissed,
}

/// The build of one push at one endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct BuildView {
    pub(crate) state: BuildState,
    /// The endpoint's glob for contexts. If it has none, every context counts.
    pub(crate) expected_context: Option<String>,
    /// The status that decides the state.
    pub(crate) status: Option<CommitStatus>,
    /// Whether that status belongs to a later commit of the ref.
    pub(crate) is_later_commit: bool,
    pub(crate) pushed_at: Timestamp,
    /// When the first status arrived.
    pub(crate) started_at: Option<Timestamp>,
    /// The deadline for the next status.
    pub(crate) due_at: Option<Timestamp>,
}

/// The builds of a push at endpoints that received it. An endpoint that neither expects nor has a status has no entry.
///
/// `published_at` lists the endpoints, each with the time of its delivery. The caller checks that the event is visible.
pub(crate) async fn builds_of(
    app: &App,
    event_id: Uuid,
    published_at: &[(Uuid, Option<Timestamp>)],
) -> Result<HashMap<Uuid, BuildView>, AppError> {
    let database = &app.database;
    let mut views = HashMap::new();
    let Some(push) = expected_builds::targets(database, &[event_id]).await?.pop() else { return Ok(views) };
    let deadlines = endpoints::build_deadlines(database).await?;
    let checked_at = build_checks::checked_at(database).await?;
    let stored = expected_builds::of_event(database, event_id).await?;
    let reports = expected_builds::reports(database, &[&push], Some(LATER_MAX)).await?;
    let last_reported = reports.by_push.keys().next_back().map_or(push.pushed_at, |order| order.0);
    let deadlines: HashMap<_, _> = deadlines.iter().map(|deadline| (deadline.endpoint_id, deadline)).collect();
    let stored: HashMap<_, _> = stored.iter().map(|build| (build.endpoint_id, build)).collect();
    let mut containing: Option<HashSet<String>> = None;
    for &(endpoint_id, published_at) in published_at {
        let deadline = deadlines.get(&endpoint_id).copied();
        let stored = stored.get(&endpoint_id).filter(|_| deadline.is_some());
        let reports = reports.clone().matching(deadline.map_or("*", |deadline| deadline.context.as_str()));
        let any = reports.coverage(&push);
        let is_decided = any.own.is_some_and(|own| own.has_result());
        if containing.is_none() && !is_decided && !reports.by_push.is_empty() {
            containing = Some(expected_builds::history(database, &push, last_reported).await?.containing(&push));
        }
        let relevant = reports.clone().limited_to(containing.as_ref().unwrap_or(&HashSet::new()));
        let view = describe(&push, relevant.coverage(&push), any, stored.map(|build| build.expectation), deadline);
        let is_shown = match stored {
            _ if view.status.is_some() => true,
            // The statuses of a finished build have expired.
            Some(build) => build.expectation.state != ExpectationState::Finished,
            None => deadline.is_some() && !was_delivered_before(published_at, checked_at),
        };
        views.extend(is_shown.then_some((endpoint_id, view)));
    }
    Ok(views)
}

/// `coverage` counts only the commits that contain the pushed one. `any` counts every later push, as the deadline check does.
fn describe(
    push: &BuildTarget,
    coverage: Coverage<'_>,
    any: Coverage<'_>,
    stored: Option<Expectation>,
    deadline: Option<&BuildDeadline>,
) -> BuildView {
    let is_superseded = any.has_result() && !coverage.has_result();
    let status = if is_superseded { any.status } else { coverage.status };
    // The stored state is out of date if the first status has just arrived.
    let stored = stored.filter(|stored| stored.started_at.is_some() || status.is_none());
    let state = match (status.map(|status| status.state), stored.map(|stored| stored.state)) {
        _ if is_superseded => BuildState::Superseded,
        (Some(StatusState::Success), _) => BuildState::Passed,
        (Some(StatusState::Failure | StatusState::Error), _) => BuildState::Failed,
        (_, Some(ExpectationState::Missing)) => BuildState::Missing,
        (_, Some(ExpectationState::Dismissed)) => BuildState::Dismissed,
        (Some(StatusState::Pending), _) => BuildState::Running,
        (None, _) => BuildState::Expected,
    };
    let has_ended = matches!(state, BuildState::Passed | BuildState::Failed | BuildState::Superseded);
    let awaited = stored.filter(|stored| !has_ended && stored.state != ExpectationState::Finished).zip(deadline);
    BuildView {
        state,
        expected_context: deadline.map(|deadline| deadline.context.clone()),
        status: status.cloned(),
        is_later_commit: status.is_some_and(|status| status.sha != push.commit_sha && status.sha != push.after_sha),
        pushed_at: push.pushed_at,
        started_at: coverage.started_at,
        due_at: awaited.and_then(|(stored, deadline)| stored.due_at((deadline.within_s, deadline.result_within_s))),
    }
}

/// Whether the check has passed the push's deliveries. If it expects no build, the endpoint had no deadline then.
fn was_delivered_before(published_at: Option<Timestamp>, checked_at: Option<Timestamp>) -> bool {
    let limit = checked_at.and_then(|at| at.checked_sub(COMMIT_DELAY_MAX).ok());
    published_at.zip(limit).is_some_and(|(at, limit)| at < limit)
}
