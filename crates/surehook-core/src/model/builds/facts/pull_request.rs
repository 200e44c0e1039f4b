//! The changes of pull requests that start or end the expectation of a build.

use jiff::Timestamp;
use strum::{EnumString, IntoStaticStr};

/// A change of a pull request that starts or ends an expectation. It is stored, so names must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum PullRequestChange {
    /// It was opened, or has a new head.
    Updated,
    /// It was reopened, is no longer a draft, or has another target branch.
    Resumed,
    Draft,
    /// It was closed or merged.
    Closed,
}

/// A webhook about a pull request or merge request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullRequestEvent {
    /// `refs/pull/N/head` or `refs/merge-requests/N/head`.
    pub ref_name: String,
    pub change: PullRequestChange,
    pub head_sha: String,
    /// The source branch.
    pub branch: String,
    /// The target branch. Empty if it is unknown.
    pub base_branch: String,
    /// The branch that its whole stack targets, if it is in one.
    pub stack_base: Option<String>,
    pub is_from_fork: bool,
    /// Whether its title asks to skip CI, or its head commit does and the webhook has that message.
    pub has_skip_marker: bool,
    /// By the forge's clock.
    pub updated_at: Option<Timestamp>,
}

/// The number in the ref of a pull request or merge request.
pub fn number_in(ref_name: &str) -> Option<&str> {
    ref_name.strip_prefix("refs/pull/").or(ref_name.strip_prefix("refs/merge-requests/"))?.strip_suffix("/head")
}
