//! What the statuses of one build say together.

use jiff::Timestamp;

use super::checks::{self, Dated};
use super::status::{CommitStatus, StatusState, Trigger, decisive};

/// What was reported about one update.
#[derive(Clone, Copy)]
pub struct Progress<'a> {
    pub(crate) status: &'a CommitStatus,
    pub(crate) started_at: Timestamp,
    /// When that status began to apply to the update.
    pub(crate) reported_at: Timestamp,
    pub(crate) awaits_approval: bool,
    pub(crate) approved_at: Option<Timestamp>,
    /// If that status is of a pull request's build, when the build started.
    pub(crate) pull_request_started_at: Option<Timestamp>,
}

impl<'a> Progress<'a> {
    pub(crate) fn of(statuses: &[Dated<'a>]) -> Option<Self> {
        let started_at = statuses.iter().map(|dated| dated.started_at).min()?;
        let current = checks::current(statuses);

        let awaits_approval = current.iter().any(|status| status.awaits_approval());
        let last_wait = statuses.iter().rposition(|dated| dated.report.status.awaits_approval());
        let after_wait = last_wait.and_then(|index| statuses.get(index + 1)).filter(|_| !awaits_approval);
        let approved_at = after_wait.map(|dated| dated.report.status.created_at);

        let status = decisive(current)?;
        let deciding = statuses.iter().find(|dated| dated.report.status.status_id == status.status_id)?;
        let of_check = statuses.iter().filter(|dated| dated.report.check() == deciding.report.check());
        let is_for_pull_request = deciding.report.trigger() == Some(Trigger::PullRequest);
        let pull_request_started_at = of_check.map(|dated| dated.started_at).min().filter(|_| is_for_pull_request);

        Some(Self {
            status,
            started_at,
            reported_at: status.created_at,
            awaits_approval,
            approved_at,
            pull_request_started_at,
        })
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.status.state == StatusState::Success
    }

    pub fn has_result(&self) -> bool {
        self.status.state != StatusState::Pending
    }
}
