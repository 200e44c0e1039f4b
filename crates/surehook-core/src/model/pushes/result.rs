//! The results of a push that lists and scripts see.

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

/// The result over all endpoints. Each value takes precedence over those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProgressResult {
    NotPushed,
    NotSent,
    Success,
    Pending,
    Failure,
}
