//! The current state of a push's build at each endpoint.

use std::collections::{HashMap, HashSet};

use jiff::Timestamp;
use surehook_core::model::build::{
    BuildTarget, Coverage, Ending, Expectation, ExpectationState, QueuePlace, Reports, Update,
};
use surehook_core::model::status::{CommitStatus, StatusState};
use surehook_outbox::internal::endpoints::{self, BuildDeadline};
use surehook_store::{build_checks, build_reports, expected_builds};
use uuid::Uuid;

use super::checker::COMMIT_DELAY_MAX;
use super::{queues, seen_by};
use crate::doctor::missing_builds_text::explain_missing_build;
use crate::{App, AppError};

/// The most later pushes with statuses that are read.
const LATER_MAX: i64 = 100;

/// The state of a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BuildState {
    Expected,
    Running,
    Passed,
    Failed,
    /// A later push that does not contain the commit has a result.
    Superseded,
    Missing,
    /// By an operator.
    Dismissed,
    /// The CI server or the author wants no build, or it is unconfirmed.
    Excused(Ending),
    /// Its ref or pull request ended before a result.
    Ended(Ending),
}

/// The build of one push at one endpoint.
#[derive(Clone, Debug)]
pub(crate) struct BuildView {
    pub(crate) state: BuildState,
    /// The endpoint's glob for contexts. If it has none, every context counts.
    pub(crate) expected_context: Option<String>,
    /// The status that decides the state.
    pub(crate) status: Option<CommitStatus>,
    /// Whether that status belongs to a later commit of the ref.
    pub(crate) is_later_commit: bool,
    /// The deadline for the next status.
    pub(crate) due_at: Option<Timestamp>,
    /// It has no status, and the CI server is working on earlier builds.
    pub(crate) is_queued: bool,
    pub(crate) builds_ahead: usize,
    /// It has no status, because the commit's build is assumed to be that of this other branch or tag.
    pub(crate) assumed_for: Option<String>,
    /// For a missing build, sentences about the response and the likely causes.
    pub(crate) notes: Vec<String>,
}

/// The builds of a push or pull request at endpoints that received it. An endpoint that neither expects nor has a status has no entry.
///
/// `published_at` lists the endpoints, each with the time of its delivery. The caller checks that the event is visible.
pub(crate) async fn builds_of(
    app: &App,
    event_id: Uuid,
    published_at: &[(Uuid, Option<Timestamp>)],
) -> Result<HashMap<Uuid, BuildView>, AppError> {
    let database = &app.database;
    let mut views = HashMap::new();
    let Some(update) = build_reports::updates(database, &[event_id]).await?.pop() else { return Ok(views) };
    let push = &update.target;
    let deadlines = endpoints::build_deadlines(database).await?;
    let checked_at = build_checks::checked_at(database).await?;
    let stored = expected_builds::of_event(database, event_id).await?;
    let places = queues::places(database, &deadlines, &stored).await?;
    let all = build_reports::reports(database, &[push], Some(LATER_MAX)).await?;
    let deadlines = deadlines.iter().filter(|deadline| all.exemption(event_id, deadline.endpoint_id).is_none());
    let deadlines: HashMap<_, _> = deadlines.map(|deadline| (deadline.endpoint_id, deadline)).collect();
    let builds: HashMap<_, _> = stored.iter().map(|build| (build.endpoint_id, build)).collect();
    let endings = expected_builds::endings(database, &[event_id]).await?;
    let mut containing: Option<HashSet<String>> = None;
    for &(endpoint_id, published_at) in published_at {
        let deadline = deadlines.get(&endpoint_id).copied();
        let expected = builds.get(&endpoint_id).copied().zip(deadline);
        let stored = expected.map(|(build, _)| build.expectation);
        let reports = match deadline {
            Some(deadline) => seen_by(database, all.clone(), deadline).await?,
            // An endpoint that expects no build shows any status, so its exemption must not end the build.
            None => all.clone().for_endpoint(Uuid::nil(), "*"),
        };
        let any = reports.coverage(push);
        let is_decided = any.own.is_some_and(|own| own.has_result());
        if containing.is_none() && !is_decided && !reports.later.is_empty() {
            containing = Some(commits_containing(app, &update, &all).await?);
        }
        let relevant = reports.clone().limited_to(containing.as_ref().unwrap_or(&HashSet::new()));
        let place = places.get(&(event_id, endpoint_id)).copied().unwrap_or_default();
        let mut view = describe(push, relevant.coverage(push), any, stored, deadline, place);
        if view.state == BuildState::Dismissed {
            match endings.get(&(event_id, endpoint_id)).copied() {
                Some(Ending::AwaitsApproval) => view = BuildView { state: BuildState::Running, due_at: None, ..view },
                Some(ending @ (Ending::Declined | Ending::SkipRequested)) => view.state = BuildState::Excused(ending),
                Some(ending) if ending.is_unconfirmed() => view.state = BuildState::Excused(ending),
                _ => {}
            }
        }
        if let Some((build, deadline)) = expected.filter(|_| view.state == BuildState::Missing) {
            let sentences = Box::pin(explain_missing_build(database, deadline, build, app.actor.is_admin)).await?;
            view.notes = sentences.into_iter().map(|sentence| sentence + ".").collect();
        }
        let is_shown = match stored.map(|stored| stored.state) {
            // There was nothing new to build.
            _ if any.is_optional && matches!(view.state, BuildState::Dismissed | BuildState::Ended(_)) => false,
            _ if view.status.is_some() => true,
            // The statuses of a finished build have expired.
            Some(state) => state != ExpectationState::Finished,
            None => deadline.is_some() && !was_delivered_before(published_at, checked_at),
        };
        views.extend(is_shown.then_some((endpoint_id, view)));
    }
    Ok(views)
}

/// The events of a pull request show no ancestry, but the pushes to its branch do, unless that is in a fork.
async fn commits_containing(app: &App, update: &Update, reports: &Reports) -> Result<HashSet<String>, AppError> {
    let mut push = update.target.clone();
    let mut until = reports.later.keys().next_back().map_or(push.pushed_at, |order| order.0);
    if push.is_pull_request() && !update.is_from_fork {
        push.ref_name = format!("refs/heads/{}", update.branch);
        until = crate::time::now(app).await?;
    }
    Ok(build_reports::history(&app.database, &push, until).await?.containing(&push))
}

/// `coverage` counts only the commits that contain the pushed one. `any` counts every later push, as the deadline check does.
fn describe(
    push: &BuildTarget,
    coverage: Coverage<'_>,
    any: Coverage<'_>,
    stored: Option<Expectation>,
    deadline: Option<&BuildDeadline>,
    place: QueuePlace,
) -> BuildView {
    let is_superseded = any.has_result() && !coverage.has_result();
    let deciding = if is_superseded { any } else { coverage };
    let status = deciding.status;
    // The stored state is out of date if the first status has just arrived.
    let stored = stored.filter(|stored| stored.started_at.is_some() || status.is_none());
    let state = match (status.map(|status| status.state), stored.map(|stored| stored.state)) {
        _ if is_superseded => BuildState::Superseded,
        (Some(StatusState::Success), _) => BuildState::Passed,
        (Some(StatusState::Failure | StatusState::Error), _) => BuildState::Failed,
        _ if coverage.ending.is_some() => BuildState::Ended(coverage.dismissal()),
        (_, Some(ExpectationState::Missing)) => BuildState::Missing,
        (_, Some(ExpectationState::Dismissed)) => BuildState::Dismissed,
        (Some(StatusState::Pending), _) => BuildState::Running,
        (None, _) => BuildState::Expected,
    };
    let has_ended = deciding.has_result() || coverage.ending.is_some();
    let awaited = stored.filter(|stored| !has_ended && stored.state != ExpectationState::Finished).zip(deadline);
    let due_at = awaited.and_then(|(stored, deadline)| stored.due_at((deadline.within_s, deadline.result_within_s)));
    let is_open = matches!(state, BuildState::Expected | BuildState::Running);
    BuildView {
        state,
        expected_context: deadline.map(|deadline| deadline.context.clone()),
        status: status.cloned(),
        is_later_commit: deciding.is_by_later_commit(push),
        due_at: due_at.map(|due_at| place.due_at.unwrap_or(due_at)),
        is_queued: place.is_queued && state == BuildState::Expected,
        builds_ahead: if is_open { place.builds_ahead } else { 0 },
        assumed_for: any.assumed_for.map(String::from),
        notes: Vec::new(),
    }
}

/// Whether the check has passed the push's deliveries. If it expects no build, the endpoint had no deadline then.
fn was_delivered_before(published_at: Option<Timestamp>, checked_at: Option<Timestamp>) -> bool {
    let limit = checked_at.and_then(|at| at.checked_sub(COMMIT_DELAY_MAX).ok());
    published_at.zip(limit).is_some_and(|(at, limit)| at < limit)
}
