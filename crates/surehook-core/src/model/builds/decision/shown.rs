//! Decides what lists show of a build, and how `status --wait` ends.
//!
//! The statuses can be newer than the stored state, so they decide the result. Only the stored state says whether a
//! deadline has passed. A later push ends the wait for any earlier build, but is its result only if it contains the commit.

use jiff::Timestamp;

use super::deadlines::{Expectation, ExpectationState};
use super::rule::Rule;
use super::step::{Decision, RequestedFacts, StoredBuild, step};
use crate::model::builds::facts::ending::Ending;
use crate::model::builds::facts::status::{CommitStatus, StatusState};
use crate::model::builds::facts::update::BuildTarget;
use crate::model::builds::labels::coverage::Coverage;
use crate::model::builds::labels::roles::LabeledFacts;
use crate::model::pushes::result::{ProgressResult, PushResult};

/// The state of a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildState {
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

/// The outcome of [`show`].
#[derive(Clone, Copy, Debug)]
pub struct ShownBuild<'a> {
    pub state: BuildState,
    /// `None` unless the endpoint expects the build.
    pub rule: Option<Rule>,
    /// The status that decides the state.
    pub status: Option<&'a CommitStatus>,
    /// That status does not prove a build, and the usual CI server has not reported.
    pub is_by_bystander: bool,
    /// That status belongs to a later commit of the ref.
    pub is_later_commit: bool,
    /// The deadline for the next status, unless a queue postpones it.
    pub due_at: Option<Timestamp>,
    /// See [`Coverage::assumed_for`].
    pub assumed_for: Option<&'a str>,
    /// See [`Coverage::is_optional`].
    pub is_optional: bool,
}

/// `all` has every later push, and `containing` only those that contain the pushed commit. `stored` is `None` unless the
/// endpoint expects the build. `ending` says why surehook has dismissed it.
pub fn show<'a>(
    push: &BuildTarget,
    all: &'a LabeledFacts,
    containing: &'a LabeledFacts,
    stored: Option<Expectation>,
    ending: Option<Ending>,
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
    let shown = ShownBuild {
        state: if is_superseded { BuildState::Superseded } else { BuildState::of(coverage, current, ending) },
        rule: decision.as_ref().map(|decision| decision.rule),
        status: deciding.status,
        is_by_bystander: false,
        is_later_commit: deciding.is_by_later_commit(push),
        due_at: awaited.and_then(|stored| stored.due_at(all.policy.limits)),
        assumed_for: any.assumed_for,
        is_optional: any.is_optional,
    };

    // A build that still pages is shown so, whatever else has reported.
    if let Some(Decision { next, coverage, .. }) = decision
        && next.state == ExpectationState::Missing
        && shown.state != BuildState::Missing
    {
        let is_later_commit = coverage.is_by_later_commit(push);
        return ShownBuild { state: BuildState::Missing, status: coverage.status, is_later_commit, ..shown };
    }

    let Some(status) = shown_bystander(coverage, stored) else { return shown };
    let state = BuildState::of_status(status);
    ShownBuild { state, status: Some(status), is_by_bystander: true, is_later_commit: false, ..shown }
}

impl BuildState {
    pub fn of_status(status: &CommitStatus) -> Self {
        match status.state {
            StatusState::Pending => Self::Running,
            StatusState::Success => Self::Passed,
            StatusState::Failure | StatusState::Error => Self::Failed,
        }
    }

    /// The result in lists.
    pub fn result(self) -> PushResult {
        match self {
            Self::Expected => PushResult::Waiting,
            Self::Running => PushResult::Running,
            Self::Passed => PushResult::Passed,
            Self::Failed => PushResult::Failed,
            Self::Superseded | Self::Ended(_) => PushResult::Superseded,
            Self::Missing => PushResult::Missing,
            Self::Dismissed | Self::BuiltInFork => PushResult::Dismissed,
            Self::Excused(ending) if ending.is_unconfirmed() => PushResult::Unconfirmed,
            Self::Excused(_) => PushResult::NoBuild,
        }
    }

    /// The result for `status --wait`. `is_sent` says whether the webhook was delivered.
    pub fn wait_result(self, is_sent: bool) -> ProgressResult {
        match self {
            // A script must not continue without a build that can still be approved.
            Self::Expected | Self::Running | Self::Excused(Ending::AwaitsApproval) => ProgressResult::Pending,
            Self::Passed => ProgressResult::Success,
            Self::Failed | Self::Superseded | Self::Ended(_) | Self::Missing | Self::Dismissed | Self::BuiltInFork => {
                ProgressResult::Failure
            }
            // The other service may be a CI server that hangs. A conflict has left the change untested.
            Self::Excused(Ending::AwaitsOtherService | Ending::Conflict) => ProgressResult::Failure,
            Self::Excused(ending) if is_sent && !ending.is_unconfirmed() => ProgressResult::Success,
            Self::Excused(_) => ProgressResult::NotSent,
        }
    }

    fn of(coverage: Coverage<'_>, stored: Option<Expectation>, ending: Option<Ending>) -> Self {
        match (coverage.status, stored.map(|stored| stored.state)) {
            (Some(status), _) if coverage.has_result() => Self::of_status(status),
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
