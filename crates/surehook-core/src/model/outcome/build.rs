//! Decides which build an endpoint shows for an update. [`crate::model::builds`] has judged that build already.

use std::collections::HashSet;

use jiff::Timestamp;

use crate::model::builds::status::{CommitStatus, StatusState};
use crate::model::builds::{BuildState, Lack, Rule};

/// What is known about the build of an update at one endpoint.
#[derive(Clone, Debug)]
pub enum BuildOutcome {
    /// The endpoint awaits no build, and has none to show.
    Unreported,
    /// The endpoint expects no build, and the only status proves none.
    Unproven(IgnoredContext),
    /// The statuses are green, but only this other endpoint knows whether they are enough, and it has no delivery.
    Unjudged {
        judge: String,
    },
    Judged {
        standing: BuildStanding,
        report: Box<BuildReport>,
    },
}

/// How a build's state relates to the update's own commit.
#[derive(Clone, Debug)]
pub enum BuildStanding {
    /// The state says it all.
    Own,
    /// It has no status, and the CI server is working on earlier builds.
    Queued,
    /// The CI server has cancelled it, perhaps in favor of a later commit that contains it.
    Cancelled { covered_by: Option<CommitStatus> },
    /// The state is that of a later commit that contains it.
    Covered { by: CommitStatus },
    /// Its pull request was closed without a build, and the commit has passed with this context on a branch.
    PassedOnBranch { context: String },
}

/// A context that has reported, although no job of the CI server has.
#[derive(Clone, Debug)]
pub struct IgnoredContext {
    pub name: String,
    /// An operator can accept it as a CI server by dismissing the build.
    pub can_be_accepted: bool,
}

/// The facts about the build of one update at one endpoint.
#[derive(Clone, Debug)]
pub struct BuildReport {
    pub state: BuildState,
    /// The rule that has decided it. `None` unless the endpoint expects the build.
    pub rule: Option<Rule>,
    /// The endpoint's glob for contexts. If it has none, it expects no build, and every context counts.
    pub expected_context: Option<String>,
    /// The status that decides the state.
    pub status: Option<CommitStatus>,
    /// Whether that status belongs to a later commit of the ref.
    pub is_later_commit: bool,
    /// If its own commit has no result or was cancelled, the status of a later commit that contains it.
    pub covered_by: Option<CommitStatus>,
    /// Why it has not passed, although its statuses are green.
    pub lack: Option<Lack>,
    pub ignored_context: Option<IgnoredContext>,
    /// The page of the build that has `status`.
    pub link: Option<String>,
    /// The deadline for the next status.
    pub due_at: Option<Timestamp>,
    /// It has no status, and the CI server is working on earlier builds.
    pub is_queued: bool,
    pub builds_ahead: usize,
    /// It has no status, because the commit's build is assumed to be that of this other branch or tag.
    pub assumed_for: Option<String>,
    /// Its pull request was closed without a build, and the commit has passed with this context on a branch.
    pub passed_on_branch: Option<String>,
    /// It started after `if-missing` had sent its webhook.
    pub is_rescued: bool,
    pub was_missed: bool,
}

/// An endpoint that has a delivery of an update, and the build that it could show.
pub struct BuildClaim {
    pub report: Option<BuildReport>,
    /// The endpoint posts to a chat, which builds nothing.
    pub is_chat: bool,
}

/// Takes the claims of all endpoints to one update, and returns the build that each may show, in their order.
///
/// A status does not name its endpoint. One that expects no build gets a status only if no other endpoint expects it.
pub fn attribute(claims: Vec<BuildClaim>) -> Vec<Option<BuildReport>> {
    let status_id = |report: &BuildReport| report.status.as_ref().map(|status| status.status_id);
    let reports = claims.iter().filter_map(|claim| claim.report.as_ref());
    let expected: HashSet<_> = reports.filter(|report| report.is_expected()).map(status_id).collect();
    let has_only_chats = claims.iter().all(|claim| claim.is_chat);

    let grant = |claim: BuildClaim| {
        let report = claim.report?;
        // Only an endpoint that expects the build knows whether green statuses are enough.
        let is_green = report.status.as_ref().is_some_and(|status| status.state == StatusState::Success);
        let is_taken = expected.contains(&status_id(&report)) || (is_green && !expected.is_empty());
        let may_build = has_only_chats || !claim.is_chat;
        if report.is_expected() || (may_build && !is_taken) { Some(report) } else { None }
    };
    claims.into_iter().map(grant).collect()
}

impl BuildOutcome {
    pub(super) fn decide(report: BuildReport, absent_judge: Option<&str>) -> Self {
        if !report.is_expected() && report.lack.is_some() {
            return report.ignored_context.map_or(Self::Unreported, Self::Unproven);
        }
        if let Some(judge) = absent_judge
            && report.needs_judge()
        {
            return Self::Unjudged { judge: judge.to_owned() };
        }
        Self::Judged { standing: BuildStanding::decide(&report), report: Box::new(report) }
    }

    /// The facts about the build that the endpoint shows.
    pub fn report(&self) -> Option<&BuildReport> {
        match self {
            Self::Judged { report, .. } => Some(report),
            Self::Unreported | Self::Unproven(_) | Self::Unjudged { .. } => None,
        }
    }

    pub fn standing(&self) -> Option<&BuildStanding> {
        match self {
            Self::Judged { standing, .. } => Some(standing),
            Self::Unreported | Self::Unproven(_) | Self::Unjudged { .. } => None,
        }
    }
}

impl BuildStanding {
    fn decide(report: &BuildReport) -> Self {
        let own_status = if report.is_later_commit { None } else { report.status.as_ref() };
        if report.state == BuildState::Failed && own_status.is_some_and(CommitStatus::is_cancelled) {
            Self::Cancelled { covered_by: report.covered_by.clone() }
        } else if let Some(later) = &report.covered_by {
            Self::Covered { by: later.clone() }
        } else if let Some(context) = &report.passed_on_branch {
            Self::PassedOnBranch { context: context.clone() }
        } else if report.is_queued {
            Self::Queued
        } else {
            Self::Own
        }
    }
}

impl BuildReport {
    pub fn is_expected(&self) -> bool {
        self.expected_context.is_some()
    }

    /// Whether it has passed at an endpoint that does not know what was due.
    pub fn needs_judge(&self) -> bool {
        !self.is_expected() && self.state == BuildState::Passed
    }
}
