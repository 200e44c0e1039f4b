//! The current state of a push's build at each endpoint.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use jiff::Timestamp;
use surehook_core::model::alerts::message::missing_builds::{self, sentence};
use surehook_core::model::builds::status::{CommitStatus, StatusState};
use surehook_core::model::builds::{
    BuildTarget, Coverage, Ending, Expectation, ExpectationState, QueuePlace, Reports, Update,
};
use surehook_outbox::internal::admission;
use surehook_outbox::internal::endpoints::{self, BuildDeadline};
use surehook_store::builds::expected::{self, ExpectedBuild};
use surehook_store::builds::{deadline_checks, facts, list, rescues};
use url::Url;
use uuid::Uuid;

use super::checker::COMMIT_DELAY_MAX;
use super::missing_facts::MissingBuild;
use super::{queues, seen_by};
use crate::lookup::links;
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
    /// See [`Ending::BuiltInFork`].
    BuiltInFork,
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
    /// That status does not prove a build, and the usual CI server has not reported.
    pub(crate) is_by_bystander: bool,
    /// Whether that status belongs to a later commit of the ref.
    pub(crate) is_later_commit: bool,
    /// If its own commit has no result or was cancelled, the status of a later commit that contains it.
    pub(crate) covered_by: Option<CommitStatus>,
    /// The page of the build that has `status`.
    pub(crate) link: Option<String>,
    /// The deadline for the next status.
    pub(crate) due_at: Option<Timestamp>,
    /// It has no status, and the CI server is working on earlier builds.
    pub(crate) is_queued: bool,
    pub(crate) builds_ahead: usize,
    /// It has no status, because the commit's build is assumed to be that of this other branch or tag.
    pub(crate) assumed_for: Option<String>,
    /// Its pull request was closed without a build, and the commit has passed with this context on a branch.
    pub(crate) passed_on_branch: Option<String>,
    /// It started after `if-missing` had sent its webhook.
    pub(crate) is_rescued: bool,
    pub(crate) was_missed: bool,
}

/// An event and an endpoint.
type BuildKey = (Uuid, Uuid);
/// By event: the endpoints that have a delivery of it, each with the time at which that succeeded.
pub(crate) type Recipients = HashMap<Uuid, Vec<(Uuid, Option<Timestamp>)>>;

/// The builds of pushes and pull requests. An endpoint that neither expects nor has a status has no entry.
///
/// The caller checks that the events are visible.
pub(crate) async fn builds_of(app: &App, recipients: &Recipients) -> Result<HashMap<BuildKey, BuildView>, AppError> {
    let event_ids = Vec::from_iter(recipients.keys().copied());
    let updates = facts::updates(&app.database, &event_ids).await?;
    let mut views = HashMap::new();
    if updates.is_empty() {
        return Ok(views);
    }

    let repository_ids = Vec::from_iter(updates.iter().map(|update| update.target.repository_id));
    let facts = BuildFacts::read(app, recipients, &event_ids, &repository_ids).await?;
    let reporting = facts::reporting_repositories(&app.database, &repository_ids).await?;

    let mut groups: HashMap<(Uuid, bool), Vec<Update>> = HashMap::new();
    for update in updates {
        let push = &update.target;
        let has_deadline = facts.recipients(push).iter().any(|(id, _)| facts.deadlines.contains_key(id));
        if has_deadline || reporting.contains(&push.repository_id) {
            groups.entry((push.repository_id, push.is_pull_request())).or_default().push(update);
        }
    }

    for group in groups.values() {
        views.extend(admission::transient(facts.views_of_group(group)).await?);
    }
    Ok(views)
}

/// For each endpoint at which an event's build is missing, sentences about the response and the likely causes.
pub(crate) async fn missing_build_notes(app: &App, event_id: Uuid) -> Result<HashMap<Uuid, Vec<String>>, AppError> {
    let deadlines = endpoints::build_deadlines(&app.database).await?;
    let mut notes = HashMap::new();
    for build in expected::of_event(&app.database, event_id).await? {
        let deadline = deadlines.iter().find(|deadline| deadline.endpoint_id == build.endpoint_id);
        let Some(deadline) = deadline.filter(|_| build.expectation.state == ExpectationState::Missing) else {
            continue;
        };

        let mut missing = MissingBuild::read(&app.database, deadline, &build).await?;
        let diagnosis = Box::pin(missing.diagnose(&app.database, app.actor.is_admin)).await?;
        let sentences = missing_builds::full_explanation(&missing.alerted, &diagnosis);
        notes.insert(build.endpoint_id, sentences.iter().map(|text| sentence(text)).collect());
    }
    Ok(notes)
}

/// What the check of deadlines has stored about the builds of several events.
struct BuildFacts<'a> {
    app: &'a App,
    recipients: &'a Recipients,
    deadlines: HashMap<Uuid, BuildDeadline>,
    checked_at: Option<Timestamp>,
    builds: HashMap<BuildKey, ExpectedBuild>,
    places: HashMap<BuildKey, QueuePlace>,
    endings: HashMap<BuildKey, Ending>,
    rescued: Vec<BuildKey>,
    missed: Vec<BuildKey>,
    home_pages: HashMap<Uuid, Url>,
}

impl<'a> BuildFacts<'a> {
    async fn read(
        app: &'a App,
        recipients: &'a Recipients,
        event_ids: &[Uuid],
        repository_ids: &[Uuid],
    ) -> Result<Self, AppError> {
        let database = &app.database;
        let deadlines = endpoints::build_deadlines(database).await?;
        let checked_at = deadline_checks::checked_at(database).await?;
        let builds = expected::of_events(database, event_ids).await?;
        let places = queues::places(database, &deadlines, &builds).await?;
        let endings = expected::endings(database, event_ids).await?;
        let rescued = rescues::rescued(database, event_ids).await?;
        let missed = list::missed(database, event_ids).await?;
        let home_pages = links::home_pages(app, repository_ids).await?;
        let deadlines = deadlines.into_iter().map(|deadline| (deadline.endpoint_id, deadline)).collect();
        let builds = builds.into_iter().map(|build| ((build.push.event_id, build.endpoint_id), build)).collect();
        Ok(Self { app, recipients, deadlines, checked_at, builds, places, endings, rescued, missed, home_pages })
    }

    fn recipients(&self, push: &BuildTarget) -> &[(Uuid, Option<Timestamp>)] {
        self.recipients.get(&push.event_id).map_or(&[][..], Vec::as_slice)
    }

    /// Most builds have their own result, and one read serves all of those. Only the others need their ref's later pushes.
    async fn views_of_group(&self, updates: &[Update]) -> Result<Vec<(BuildKey, BuildView)>, AppError> {
        let pushes = Vec::from_iter(updates.iter().map(|update| &update.target));
        let mut own = EndpointReports::new(facts::own_reports(&self.app.database, &pushes).await?);

        let mut views = Vec::new();
        for update in updates {
            let push = &update.target;
            let mut undecided = Vec::new();
            for &(endpoint_id, published_at) in self.recipients(push) {
                let is_exempt = own.all.exemption(push.event_id, endpoint_id).is_some();
                let deadline = self.deadlines.get(&endpoint_id).filter(|_| !is_exempt);
                let recipient = Recipient { endpoint_id, published_at, deadline };
                let coverage = own.seen_by(self.app, deadline).await?.coverage(push);
                let is_cancelled = coverage.status.is_some_and(CommitStatus::is_cancelled);
                if coverage.own.is_some_and(|build| build.has_result()) && !is_cancelled {
                    views.extend(self.view(push, &recipient, coverage, coverage));
                } else {
                    undecided.push(recipient);
                }
            }
            if !undecided.is_empty() {
                views.extend(admission::transient(self.views_with_later_pushes(update, &undecided)).await?);
            }
        }
        Ok(views)
    }

    async fn views_with_later_pushes(
        &self,
        update: &Update,
        recipients: &[Recipient<'_>],
    ) -> Result<Vec<(BuildKey, BuildView)>, AppError> {
        let push = &update.target;
        let all = facts::reports(&self.app.database, &[push], Some(LATER_MAX)).await?;
        let containing =
            if all.later.is_empty() { HashSet::new() } else { commits_containing(self.app, update, &all).await? };
        let mut reports = EndpointReports::new(all);

        let mut views = Vec::new();
        for recipient in recipients {
            let any = reports.seen_by(self.app, recipient.deadline).await?;
            let relevant = any.clone().limited_to(&containing);
            let Some((key, mut view)) = self.view(push, recipient, relevant.coverage(push), any.coverage(push)) else {
                continue;
            };
            if view.state == BuildState::Ended(Ending::Closed) {
                view.passed_on_branch = any.passed_for_any_ref(push).map(|status| status.context.clone());
            }

            let has_build = matches!(view.state, BuildState::Running | BuildState::Passed | BuildState::Failed);
            if has_build && (!view.is_by_bystander || view.status.as_ref().is_some_and(CommitStatus::is_cancelled)) {
                view.covered_by = covering_status(relevant, push);
            }
            // The first later build may have been cancelled for yet another.
            if let Some(later) = view.covered_by.clone().filter(|_| view.is_later_commit) {
                view.state = state_of(&later);
                view.link = later.link_from(self.home_pages.get(&push.repository_id));
                view.status = Some(later);
            }
            views.push((key, view));
        }
        Ok(views)
    }

    /// `None` if there is no build to show.
    fn view(
        &self,
        push: &BuildTarget,
        recipient: &Recipient<'_>,
        coverage: Coverage<'_>,
        any: Coverage<'_>,
    ) -> Option<(BuildKey, BuildView)> {
        let Recipient { endpoint_id, published_at, deadline } = *recipient;
        let key = (push.event_id, endpoint_id);
        let stored = self.builds.get(&key).filter(|_| deadline.is_some()).map(|build| build.expectation);
        let place = self.places.get(&key).copied().unwrap_or_default();
        let mut view = describe(push, coverage, any, stored, deadline, place);
        view.is_rescued = view.status.is_some() && self.rescued.contains(&key);

        if let Some(status) = shown_bystander(coverage, stored) {
            view = BuildView {
                state: state_of(status),
                status: Some(status.clone()),
                is_by_bystander: true,
                is_later_commit: false,
                is_queued: false,
                ..view
            };
        }

        view.was_missed = self.missed.contains(&key);
        view.link = view.status.as_ref().and_then(|status| status.link_from(self.home_pages.get(&push.repository_id)));
        if view.state == BuildState::Dismissed {
            match self.endings.get(&key).copied() {
                Some(ending @ (Ending::Declined | Ending::SkipRequested)) => view.state = BuildState::Excused(ending),
                Some(Ending::BuiltInFork) => view.state = BuildState::BuiltInFork,
                Some(ending) if ending.is_unconfirmed() => view.state = BuildState::Excused(ending),
                _ => {}
            }
        }

        let is_shown = match stored.map(|stored| stored.state) {
            // There was nothing new to build.
            _ if any.is_optional && matches!(view.state, BuildState::Dismissed | BuildState::Ended(_)) => false,
            _ if view.status.is_some() => true,
            // The statuses of a finished build have expired.
            Some(state) => state != ExpectationState::Finished,
            None => deadline.is_some() && !was_delivered_before(published_at, self.checked_at),
        };
        is_shown.then_some((key, view))
    }
}

/// An endpoint that has a delivery of a push.
struct Recipient<'a> {
    endpoint_id: Uuid,
    published_at: Option<Timestamp>,
    /// `None` if it expects no build of this push.
    deadline: Option<&'a BuildDeadline>,
}

/// Reports, and the part of them that counts for each endpoint.
struct EndpointReports {
    all: Reports,
    by_endpoint: HashMap<Option<Uuid>, Reports>,
}

impl EndpointReports {
    fn new(all: Reports) -> Self {
        Self { all, by_endpoint: HashMap::new() }
    }

    async fn seen_by(&mut self, app: &App, deadline: Option<&BuildDeadline>) -> Result<&Reports, AppError> {
        let entry = match self.by_endpoint.entry(deadline.map(|deadline| deadline.endpoint_id)) {
            Entry::Occupied(entry) => return Ok(entry.into_mut()),
            Entry::Vacant(entry) => entry,
        };
        let reports = match deadline {
            Some(deadline) => seen_by(&app.database, self.all.clone(), deadline).await?,
            // An endpoint that expects no build shows any status, so its exemption must not end the build.
            None => self.all.clone().for_endpoint(Uuid::nil(), "*"),
        };
        Ok(entry.insert(reports))
    }
}

/// The events of a pull request show no ancestry, but the pushes to its branch do, unless that is in a fork.
async fn commits_containing(app: &App, update: &Update, reports: &Reports) -> Result<HashSet<String>, AppError> {
    let mut push = update.target.clone();
    let mut until = reports.later.keys().next_back().map_or(push.pushed_at, |order| order.0);
    if push.is_pull_request() && !update.is_from_fork {
        push.ref_name = format!("refs/heads/{}", update.branch);
        until = crate::time::now(app).await?;
    }
    Ok(facts::history(&app.database, &push, until).await?.containing(&push))
}

/// The status of the later commit that was built instead of the pushed one. A cancelled build counts only if no other follows.
fn covering_status(mut reports: Reports, push: &BuildTarget) -> Option<CommitStatus> {
    let mut covering = None;
    loop {
        let coverage = reports.coverage(push);
        let Some(status) = coverage.status.cloned() else { return covering };
        if coverage.is_by_later_commit(push) {
            covering = Some(status.clone());
        }
        if !status.is_cancelled() || reports.statuses.remove(&status.sha).is_none() {
            return covering;
        }
    }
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
        is_by_bystander: false,
        is_later_commit: deciding.is_by_later_commit(push),
        due_at: due_at.map(|due_at| place.due_at.unwrap_or(due_at)),
        is_queued: place.is_queued && state == BuildState::Expected,
        builds_ahead: if is_open { place.builds_ahead } else { 0 },
        assumed_for: any.assumed_for.map(String::from),
        covered_by: None,
        passed_on_branch: None,
        link: None,
        is_rescued: false,
        was_missed: false,
    }
}

/// The status to show although it proves no build. It may be that of the real CI server, so a deployment that waits for
/// the build follows it until the build is missing, and never ignores its failure.
fn shown_bystander(coverage: Coverage<'_>, stored: Option<Expectation>) -> Option<&CommitStatus> {
    let status = coverage.bystander?;
    let is_shown = match (stored.map(|stored| stored.state), status.state) {
        (Some(ExpectationState::Missing), _) => false,
        (_, StatusState::Failure | StatusState::Error) => true,
        (Some(ExpectationState::Dismissed), StatusState::Success) => coverage.ending.is_some() || coverage.is_optional,
        (_, StatusState::Success | StatusState::Pending) => !coverage.has_result(),
    };
    is_shown.then_some(status)
}

fn state_of(status: &CommitStatus) -> BuildState {
    match status.state {
        StatusState::Pending => BuildState::Running,
        StatusState::Success => BuildState::Passed,
        StatusState::Failure | StatusState::Error => BuildState::Failed,
    }
}

/// Whether the check has passed the push's deliveries. If it expects no build, the endpoint had no deadline then.
fn was_delivered_before(published_at: Option<Timestamp>, checked_at: Option<Timestamp>) -> bool {
    let limit = checked_at.and_then(|at| at.checked_sub(COMMIT_DELAY_MAX).ok());
    published_at.zip(limit).is_some_and(|(at, limit)| at < limit)
}
