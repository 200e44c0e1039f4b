//! The results of a push that lists and scripts see.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Each value takes precedence over those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "lowercase")]
pub enum PushResult {
    #[strum(to_string = "not sent")]
    NotSent,
    /// The webhook arrived, and no build is expected.
    Delivered,
    /// An endpoint expects builds, but none of this change.
    #[strum(to_string = "no build")]
    NoBuild,
    Unconfirmed,
    /// Only a later commit that contains it was built.
    Covered,
    Passed,
    Waiting,
    Running,
    /// A webhook is paused, blocked or being retried.
    Delayed,
    /// An operator dismissed the missing build, or only a fork has built it.
    Dismissed,
    Superseded,
    Cancelled,
    /// A webhook is a dead letter, or an operator skipped it.
    Undelivered,
    Missing,
    Failed,
}

/// The result over all endpoints. Each value takes precedence over those before it. For builds, `not_sent` means that
/// there is none, even if a webhook was accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProgressResult {
    NotPushed,
    NotSent,
    Success,
    Pending,
    Failure,
}

/// How a push stands at one endpoint.
#[derive(Clone, Copy, Debug)]
pub struct EndpointResult {
    pub shown: PushResult,
    pub wait: ProgressResult,
    pub expects_build: bool,
    /// Its ref or pull request ended before a result.
    pub has_ended: bool,
    /// Its webhook has just been accepted, so a status may still appear.
    pub awaits_status: bool,
}

impl EndpointResult {
    /// The position of the result that lists show for a push. Of equal ones, it is the first.
    pub fn decisive(results: &[Self]) -> Option<usize> {
        let decisive = Self::counted(results).max_by_key(|(index, result)| (result.precedence(), Reverse(*index)));
        decisive.map(|(index, _)| index)
    }

    /// The result of a commit for `status --wait`, and the position of the result that decides it.
    pub fn overall(results: &[Self]) -> Option<(usize, ProgressResult)> {
        let weight = |(index, result): &(usize, &Self)| (result.wait, result.shown, Reverse(*index));

        // A build whose ref or pull request has ended counts only if the commit has no other.
        let current = Self::counted(results).filter(|(_, result)| !result.has_ended).max_by_key(weight);
        if let Some((index, result)) = current.filter(|(_, result)| result.wait != ProgressResult::NotSent) {
            return Some((index, result.wait));
        }
        if !results.iter().any(|result| result.expects_build)
            && let Some(index) = results.iter().position(|result| result.awaits_status)
        {
            return Some((index, ProgressResult::Pending));
        }
        Self::counted(results).max_by_key(weight).map(|(index, result)| (index, result.wait))
    }

    /// An endpoint that expects no build does not know what is due. Beside one that does, it cannot let a commit pass.
    fn counted(results: &[Self]) -> impl Iterator<Item = (usize, &Self)> {
        let is_build_expected = results.iter().any(|result| result.expects_build);
        let counts =
            move |result: &Self| !is_build_expected || result.expects_build || result.wait != ProgressResult::Success;
        results.iter().enumerate().filter(move |(_, result)| counts(result))
    }

    /// A push is not shown as passed while another endpoint keeps `status --wait` from succeeding.
    fn precedence(self) -> (PushResult, PushResult) {
        let least = match self.wait {
            ProgressResult::Failure if !self.has_ended => PushResult::Dismissed,
            ProgressResult::Pending => PushResult::Waiting,
            _ => PushResult::NotSent,
        };
        (self.shown.max(least), self.shown)
    }
}
