//! Decides what lists show of a build, and how `status --wait` ends.
//!
//! The statuses can be newer than the stored state, so they decide the result. Only the stored state says whether a
//! deadline has passed. A later push ends the wait for any earlier build, but is its result only if it contains the commit.
//! Only [`judge`] lets a build pass.

use std::borrow::Cow;

use jiff::Timestamp;

use super::deadlines::{Expectation, ExpectationState};
use super::passed::{Judgment, Lack, judge};
use super::rule::Rule;
use super::step::{Decision, RequestedFacts, StoredBuild, step};
use crate::model::builds::facts::checks::Progress;
use crate::model::builds::facts::ending::Ending;
use crate::model::builds::facts::status::{CommitStatus, StatusState};
use crate::model::builds::facts::update::{BuildTarget, Update};
use crate::model::builds::labels::coverage::Coverage;
use crate::model::builds::labels::roles::LabeledFacts;
use crate::model::builds::usual::due::Due;
use crate::model::pushes::result::{ProgressResult, PushResult};

/// The state of a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildState {
    Expected,
    Running,
    Passed,
    Failed,
    /// Its statuses are green, but it lacks a job of the CI server, or a workflow that is due.
    Incomplete,
    /// The CI server has skipped each of its jobs.
    Skipped,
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

/// The outcome of [`show`].
#[derive(Clone, Debug)]
pub struct ShownBuild<'a> {
    pub state: BuildState,
    /// `None` unless the endpoint expects the build.
    pub rule: Option<Rule>,
    /// The status that decides the state.
    pub status: Option<&'a CommitStatus>,
    /// That status belongs to a later commit of the ref.
    pub is_later_commit: bool,
    /// If its own commit has no result or was cancelled, the status of a later commit that contains it.
    pub covered_by: Option<&'a CommitStatus>,
    /// Why it has not passed, although its statuses are green.
    pub lack: Option<Lack>,
    /// No job of the CI server has reported, and this context has.
    pub ignored_context: Option<&'a str>,
    /// The deadline for the next status, unless a queue postpones it.
    pub due_at: Option<Timestamp>,
    /// See [`Coverage::assumed_for`].
    pub assumed_for: Option<&'a str>,
    /// See [`Coverage::is_optional`].
    pub is_optional: bool,
}

/// The status that stands for a push.
struct Standing<'a> {
    status: &'a CommitStatus,
    is_later_commit: bool,
    covered_by: Option<&'a CommitStatus>,
}

/// `all` has every later push, and `containing` only those that contain the pushed commit. `stored` is `None` unless the
/// endpoint expects the build. `ending` says why surehook has dismissed it. `due` is that of [`update_to_judge`].
pub fn show<'a>(
    push: &BuildTarget,
    all: &'a LabeledFacts,
    containing: &'a LabeledFacts,
    (stored, ending): (Option<Expectation>, Option<Ending>),
    due: &Due,
    now: Timestamp,
) -> ShownBuild<'a> {
    let any = all.result_coverage(push);
    let coverage = if std::ptr::eq(all, containing) { any } else { containing.result_coverage(push) };
    let is_superseded = any.has_result() && !coverage.has_result();
    let deciding = if is_superseded { any } else { coverage };

    // The stored state is out of date if the first status has just arrived.
    let current = stored.filter(|stored| stored.started_at.is_some() || deciding.status.is_none());
    let has_ended = deciding.has_result() || coverage.ending.is_some();
    let awaited = current.filter(|stored| !has_ended && stored.state != ExpectationState::Finished);

    let decision = stored.and_then(|stored| decide(push, all, stored, ending));
    let mut shown = ShownBuild {
        state: if is_superseded { BuildState::Superseded } else { BuildState::of(coverage, current, ending) },
        rule: decision.as_ref().map(|decision| decision.rule),
        status: deciding.status,
        is_later_commit: deciding.is_by_later_commit(push),
        covered_by: None,
        lack: None,
        ignored_context: None,
        due_at: awaited.and_then(|stored| stored.due_at(all.policy.limits())),
        assumed_for: any.assumed_for,
        is_optional: any.is_optional,
    };
    if deciding.status.is_none() {
        shown.ignored_context = all.ignored_context(&all.facts.update(push));
    }

    // A build that still pages is shown so, whatever else has reported.
    if let Some(Decision { next, coverage, .. }) = decision
        && next.state == ExpectationState::Missing
        && shown.state != BuildState::Missing
    {
        let is_later_commit = coverage.is_by_later_commit(push);
        return ShownBuild { state: BuildState::Missing, status: coverage.status, is_later_commit, ..shown };
    }

    // A status that proves no build may be that of the real CI server, so its failure is never ignored.
    let is_missing = stored.is_some_and(|stored| stored.state == ExpectationState::Missing);
    if let Some(failed) = coverage.bystander.filter(|status| status.has_failed() && !is_missing) {
        let covered_by = standing(containing, push).and_then(|standing| standing.covered_by);
        let covered_by = covered_by.filter(|_| failed.is_cancelled());
        let (status, state) = (Some(failed), BuildState::Failed);
        return ShownBuild { state, status, is_later_commit: false, covered_by, ignored_context: None, ..shown };
    }

    if shown.state == BuildState::Running
        && let Some(Standing { status, is_later_commit, covered_by }) = standing(containing, push)
    {
        shown = ShownBuild { status: Some(status), is_later_commit, covered_by, ..shown };
        if status.has_failed() {
            shown.state = BuildState::Failed;
        } else if status.state == StatusState::Success {
            let update = update_built_with(containing, push, status);
            if let Some(later) = completing_status(containing, &update, due, now) {
                let (state, status) = (BuildState::Passed, Some(later));
                return ShownBuild { state, status, is_later_commit: true, covered_by: status, ..shown };
            }
            shown.ignored_context = containing.ignored_context(&update);
            shown.apply(judge(containing, &update, due, now), coverage.ending);
        }
    }
    shown
}

/// The update whose build stands for a push, if its statuses are green. It can be a later one.
pub fn update_to_judge(labeled: &LabeledFacts, push: &BuildTarget) -> Option<Update> {
    let status = standing(labeled, push)?.status;
    (status.state == StatusState::Success).then(|| update_built_with(labeled, push, status))
}

/// Whether later pushes cannot change what [`show`] returns, unless the build [lacks workflows](Lack::Workflows).
pub fn is_decided_by_own_commit(labeled: &LabeledFacts, push: &BuildTarget) -> bool {
    let Some(own) = labeled.coverage(push).own.filter(Progress::has_result) else { return false };
    !own.status.is_cancelled() && !is_empty_success(labeled, push, own.status)
}

impl<'a> ShownBuild<'a> {
    /// `ending` is that of its ref or pull request.
    fn apply(&mut self, judgment: Judgment<'a>, ending: Option<Ending>) {
        if let Judgment::Failed(status) | Judgment::Running(status) = judgment {
            self.status = Some(status);
        }
        if let Judgment::Awaited(_, until) = judgment {
            self.due_at = Some(until);
        }
        self.state = match (&judgment, ending) {
            (Judgment::Passed, _) => BuildState::Passed,
            (Judgment::Failed(_), _) => BuildState::Failed,
            (Judgment::Awaited(Lack::Job, _) | Judgment::Unconfirmed(Lack::Job), Some(ending)) => {
                BuildState::Ended(ending)
            }
            (Judgment::Awaited(Lack::Job, _), None) => BuildState::Expected,
            (Judgment::Running(_) | Judgment::Unbuilt | Judgment::Awaited(..), _) => BuildState::Running,
            (Judgment::Unconfirmed(Lack::Execution), _) => BuildState::Skipped,
            (Judgment::Unconfirmed(_), _) => BuildState::Incomplete,
        };
        if let Judgment::Awaited(lack, _) | Judgment::Unconfirmed(lack) = judgment {
            self.lack = Some(lack);
            self.covered_by = None;
        }
    }
}

impl BuildState {
    /// The result in lists.
    pub fn result(self) -> PushResult {
        match self {
            Self::Expected => PushResult::Waiting,
            Self::Running => PushResult::Running,
            Self::Passed => PushResult::Passed,
            Self::Failed => PushResult::Failed,
            Self::Superseded | Self::Ended(_) => PushResult::Superseded,
            Self::Incomplete | Self::Skipped => PushResult::Unconfirmed,
            Self::Missing => PushResult::Missing,
            Self::Dismissed | Self::BuiltInFork => PushResult::Dismissed,
            Self::Excused(ending) if ending.is_unconfirmed() => PushResult::Unconfirmed,
            Self::Excused(_) => PushResult::NoBuild,
        }
    }

    /// The result for `status --wait`.
    pub fn wait_result(self) -> ProgressResult {
        match self {
            // A script must not continue without a build that can still be approved.
            Self::Expected | Self::Running | Self::Excused(Ending::AwaitsApproval) => ProgressResult::Pending,
            Self::Passed => ProgressResult::Success,
            Self::Failed | Self::Superseded | Self::Ended(_) | Self::Missing | Self::Dismissed | Self::BuiltInFork => {
                ProgressResult::Failure
            }
            // The other service may be a CI server that hangs. A conflict has left the change untested.
            Self::Incomplete | Self::Excused(Ending::AwaitsOtherService | Ending::Conflict) => ProgressResult::Failure,
            Self::Skipped | Self::Excused(_) => ProgressResult::NotSent,
        }
    }

    /// A build with a status is `Running` until its [`Standing`] gives it a result.
    fn of(coverage: Coverage<'_>, stored: Option<Expectation>, ending: Option<Ending>) -> Self {
        match (coverage.status, stored.map(|stored| stored.state)) {
            _ if coverage.has_result() => Self::Running,
            _ if coverage.ending.is_some() => Self::Ended(coverage.dismissal()),
            (_, Some(ExpectationState::Missing)) => Self::Missing,
            (_, Some(ExpectationState::Dismissed)) => Self::of_dismissal(ending),
            (Some(_), _) => Self::Running,
            (None, _) => Self::Expected,
        }
    }

    fn of_dismissal(ending: Option<Ending>) -> Self {
        match ending {
            Some(ending @ (Ending::Declined | Ending::SkipRequested)) => Self::Excused(ending),
            Some(Ending::BuiltInFork) => Self::BuiltInFork,
            Some(ending) if ending.is_unconfirmed() => Self::Excused(ending),
            _ => Self::Dismissed,
        }
    }
}

/// What the deadline check would decide now, if no further deadline had passed.
fn decide<'a>(
    push: &BuildTarget,
    labeled: &'a LabeledFacts,
    stored: Expectation,
    ending: Option<Ending>,
) -> Option<Decision<'a>> {
    let known_until = if stored.is_past_deadline() { Timestamp::MAX } else { Timestamp::MIN };
    let build = StoredBuild { expectation: stored, ..StoredBuild::new(push, known_until) };
    let mut decision = step(labeled, build, &RequestedFacts::default()).ok()?;

    if stored.state == ExpectationState::Dismissed && decision.next == stored {
        decision.rule = Rule::leading_to(stored, ending);
    }
    Some(decision)
}

/// Searches the push's own build, and then those of later pushes. The search passes a cancelled build, which counts only
/// if no other follows, and a success that no job has earned, which counts only if there is nothing else.
fn standing<'a>(labeled: &'a LabeledFacts, push: &BuildTarget) -> Option<Standing<'a>> {
    let mut first = None;
    let mut telling = Vec::new();
    let mut remaining = Cow::Borrowed(labeled);
    loop {
        let coverage = remaining.result_coverage(push);
        let is_later_commit = coverage.is_by_later_commit(push);
        let Some(status_id) = coverage.status.map(|status| status.status_id) else { break };
        let status = &labeled.all_counted().find(|report| report.status.status_id == status_id)?.status;

        first = first.or(Some((status, is_later_commit)));
        if !is_empty_success(labeled, push, status) {
            telling.push((status, is_later_commit));
            if !status.is_cancelled() {
                break;
            }
        }
        remaining.to_mut().ignore(&status.sha);
    }

    let own = telling.first().filter(|(_, is_later_commit)| !is_later_commit);
    let covering = telling.iter().rfind(|(_, is_later_commit)| *is_later_commit);
    let (status, is_later_commit) = own.or(covering).copied().or(first)?;
    Some(Standing { status, is_later_commit, covered_by: covering.map(|(status, _)| *status) })
}

/// If a build lacks workflows, the status of a later build that has passed with those and with all of its own. The search
/// ends at a failure, because a build that follows one may have passed only through a fix.
fn completing_status<'a>(
    labeled: &'a LabeledFacts,
    update: &Update,
    due: &Due,
    now: Timestamp,
) -> Option<&'a CommitStatus> {
    let build = labeled.build_of(update)?;
    let mut required = labeled.absent_from(&build, due.clone());
    if !required.has_workflows() {
        return None;
    }
    for (id, name) in build.workflows() {
        required.add_workflow(&id, &name, Timestamp::MAX);
    }

    for later in labeled.facts.later.values().filter(|later| later.target.order() > update.target.order()) {
        // Nothing is due for an accepted build, so its judgment says nothing about these workflows.
        let Some(build) = labeled.build_of(later).filter(|build| !build.is_accepted) else { continue };
        match judge(labeled, later, &required, now) {
            Judgment::Passed => return Some(build.progress.status),
            Judgment::Failed(status) if !status.is_cancelled() => break,
            _ => {}
        }
    }
    None
}

/// Whether it is the success of a build in which no job of the CI server ran.
fn is_empty_success(labeled: &LabeledFacts, push: &BuildTarget, status: &CommitStatus) -> bool {
    status.state == StatusState::Success
        && !labeled.build_of(&update_built_with(labeled, push, status)).is_some_and(|build| build.has_successful_job())
}

/// The push's own update, or the later one whose build this status decides.
fn update_built_with(labeled: &LabeledFacts, push: &BuildTarget, status: &CommitStatus) -> Update {
    let own = labeled.facts.update(push);
    let brings_commit =
        |update: &&Update| update.target.order() > push.order() && update.commits().any(|sha| *sha == status.sha);
    let later = Vec::from_iter(labeled.facts.later.values().filter(brings_commit));

    let is_decided = |update: &&Update| {
        labeled.build_of(update).is_some_and(|build| build.progress.status.status_id == status.status_id)
    };
    if let Some(update) = [&own].into_iter().chain(later.iter().copied()).find(is_decided) {
        return update.clone();
    }

    // The CI server has built a commit beneath the head of a later update.
    let Some(&update) = later.first() else { return own };
    let target = BuildTarget { commit_sha: status.sha.clone(), after_sha: status.sha.clone(), ..update.target.clone() };
    Update { target, ..update.clone() }
}
