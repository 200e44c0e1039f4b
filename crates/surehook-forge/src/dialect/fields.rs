//! Reads the values that the pull requests of every forge have. Pure.

use jiff::Timestamp;
use serde_json::Value;
use surehook_core::model::builds::pull_request::PullRequestChange;
use surehook_core::model::endpoints::filter::has_skip_marker;

const BRANCH_BYTES_MAX: usize = 4096;

/// A pull request whose branch or fork was deleted can lack a head, and must still end its expectation.
pub(crate) fn head(change: PullRequestChange, value: &Value) -> Option<String> {
    let is_ending = matches!(change, PullRequestChange::Closed | PullRequestChange::Draft);
    commit(value).or_else(|| is_ending.then(|| "0".repeat(40)))
}

pub(crate) fn is_marked(text: &Value) -> bool {
    text.as_str().is_some_and(has_skip_marker)
}

pub(crate) fn branch(value: &Value) -> String {
    let is_storable = |name: &&str| name.len() <= BRANCH_BYTES_MAX && !name.contains(char::is_control);
    value.as_str().filter(is_storable).unwrap_or_default().to_owned()
}

/// GitLab also writes `2026-01-31 12:00:00 UTC`.
pub(crate) fn time(value: &Value) -> Option<Timestamp> {
    value.as_str()?.replace(" UTC", "Z").parse().ok().filter(|time| *time >= Timestamp::UNIX_EPOCH)
}

/// A full commit id, in lowercase.
pub(crate) fn commit(value: &Value) -> Option<String> {
    let is_id = |id: &&str| matches!(id.len(), 40 | 64) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    value.as_str().filter(is_id).map(str::to_ascii_lowercase)
}
