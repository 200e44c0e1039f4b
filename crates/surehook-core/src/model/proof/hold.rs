//! Why a commit that has passed is not sent, what releases it, and from when that opens an alert.

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::history::KNOWN_BUILDS_MIN;
use crate::model::builds::stops::REGULAR_RUNS;
use crate::model::builds::{BuildPolicy, CheckOutcome, default_result_within_s};
use crate::model::deployments::{DeploymentState, Readiness};

/// The end of a read that finds no new status wakes nothing.
const READ_POLL_S: i32 = 2;

/// One thing that the gate still needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    pub reason: HoldReason,
    /// The commit on which the proof is lacking.
    pub commit: String,
    /// When it opens an alert. `None` if another alert covers it.
    pub deadline: Option<Timestamp>,
}

/// What a [`Hold`] lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HoldReason {
    /// A check has not succeeded on the earlier push with this event, nor since.
    Owed { check: String, outcome: CheckOutcome, event_id: Uuid },
    /// The statuses of an earlier push have not been read from the forge.
    Unread,
    /// A context of `--require-status` has not succeeded.
    Required { check: String, outcome: CheckOutcome },
    /// A regular stage of the repository with this name has not reported.
    LostStage { stage: String, repository: String },
    /// Too few builds are known, so any check that starts by this time counts.
    NoHistory { until: Timestamp },
}

impl Hold {
    /// The first of these that needs a person, or else the first. It alerts as soon as any of them would.
    pub fn most_urgent(holds: Vec<Self>) -> Option<Self> {
        let deadline = holds.iter().filter_map(|hold| hold.deadline).min();
        let first = holds.into_iter().min_by_key(|hold| (hold.deadline.is_none(), hold.may_end_unaided()))?;
        Some(Self { deadline, ..first })
    }

    /// The decision about the candidate at the endpoint of `policy`.
    pub fn readiness(&self, policy: &BuildPolicy, now: Timestamp) -> Readiness {
        let state = match self.deadline {
            None => DeploymentState::Held,
            Some(deadline) if deadline <= now => DeploymentState::Stuck,
            Some(_) if self.may_end_unaided() => DeploymentState::Waiting,
            Some(_) => DeploymentState::Held,
        };
        let mut readiness = Readiness::new(state, self.describe(policy, now));
        readiness.changes_at = self.deadline.filter(|&deadline| deadline > now);
        if let HoldReason::NoHistory { until } = self.reason
            && state == DeploymentState::Waiting
        {
            readiness.changes_at = Some(until.max(seconds_after(now, READ_POLL_S)));
        }
        readiness
    }

    /// Whether it is the debt of a check that `--require-status` names.
    pub fn is_debt_of_required_status(&self, policy: &BuildPolicy) -> bool {
        let HoldReason::Owed { check, .. } = &self.reason else { return false };
        policy.require_status.iter().any(|name| name.eq_ignore_ascii_case(check))
    }

    /// Whether it can end although nobody acts.
    fn may_end_unaided(&self) -> bool {
        match self.reason {
            HoldReason::Owed { outcome, .. } | HoldReason::Required { outcome, .. } => {
                matches!(outcome, CheckOutcome::Running | CheckOutcome::Absent)
            }
            HoldReason::Unread | HoldReason::LostStage { .. } | HoldReason::NoHistory { .. } => true,
        }
    }

    /// Other text can follow it in a line, so it does not end with a command.
    fn describe(&self, policy: &BuildPolicy, now: Timestamp) -> String {
        let endpoint = &policy.endpoint_name;
        let commit = &self.commit;
        match &self.reason {
            HoldReason::Owed { check, outcome, event_id } => format!(
                "\"{check}\" {} on the earlier commit {commit:.7}, and must succeed there or on a later push. \
                 Run `surehook build dismiss --endpoint {endpoint} --event {event_id}` to deploy without it",
                describe_outcome(*outcome)
            ),
            HoldReason::Unread => {
                format!("waits until the checks of the earlier commit {commit:.7} are read from the forge")
            }
            HoldReason::Required { check, outcome } => format!(
                "the required status \"{check}\" {} on {commit:.7}. The commit is sent once that succeeds",
                describe_outcome(*outcome)
            ),
            HoldReason::LostStage { stage, repository } => format!(
                "\"{stage}\" ran in {REGULAR_RUNS} builds in a row, and has not reported on {commit:.7}. \
                 Run `surehook build dismiss --endpoint {endpoint} --stopped --repo {repository}` if it was removed"
            ),
            HoldReason::NoHistory { until } => {
                let wait = if now < *until {
                    format!("until {} s after its latest status", policy.within_s())
                } else {
                    "until the forge is read again".to_owned()
                };
                format!(
                    "fewer than {KNOWN_BUILDS_MIN} builds are known, so {commit:.7} waits for further checks {wait}. \
                     Run `surehook endpoint set {endpoint} --require-status NAME` to name the checks instead"
                )
            }
        }
    }
}

/// The time that is this many seconds later.
pub(super) fn seconds_after(time: Timestamp, seconds: i32) -> Timestamp {
    time.checked_add(SignedDuration::from_secs(seconds.into())).unwrap_or(Timestamp::MAX)
}

/// The time by which a check that started at this time should have ended. An endpoint can do without that deadline for
/// its builds, but no hold may stay silent.
pub(super) fn result_deadline(started_at: Timestamp, policy: &BuildPolicy) -> Timestamp {
    let default_s = default_result_within_s(policy.expect_within_s);
    seconds_after(started_at, policy.expect_result_within_s.unwrap_or(default_s))
}

fn describe_outcome(outcome: CheckOutcome) -> &'static str {
    match outcome {
        CheckOutcome::Succeeded => "has succeeded",
        CheckOutcome::Skipped => "did not run",
        CheckOutcome::Running => "is still running",
        CheckOutcome::Failed | CheckOutcome::Allowed => "has failed",
        CheckOutcome::Cancelled => "was cancelled",
        CheckOutcome::Prevented => "was kept from starting",
        CheckOutcome::Absent => "has not reported",
    }
}
