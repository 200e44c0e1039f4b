//! A pull request as the dialects read it, and a change of it whose webhook they build. Pure.

use jiff::Timestamp;
use serde_json::Value;
use surehook_core::model::forges::comparison::{PullAction, PullState};

use super::Dialect;
use crate::{line, time};

/// A pull request with all its fields.
#[derive(Clone, Debug)]
pub struct PullDetails {
    /// Its number in its repository.
    pub number: i64,
    /// Its current state.
    pub state: PullState,
    /// By the forge's clock.
    pub created_at: Timestamp,
    /// The branch that it is to be merged into.
    pub base_branch: Option<String>,
    pub(crate) fields: Value,
}

impl PullDetails {
    /// Whether an open pull request that is no draft has a conflict. A CI server that builds merges then cannot build it.
    pub fn has_conflict(&self) -> bool {
        // Gitea's `mergeable` is also false during the short check that follows a push.
        self.has_blocking_conflict() || self.fields["mergeable"] == false || self.fields["has_conflicts"] == true
    }

    /// Whether a conflict keeps the forge's own CI from building it. Only GitHub has this field; the others build its head.
    pub fn has_blocking_conflict(&self) -> bool {
        self.fields["mergeable_state"] == "dirty"
    }

    /// Whether the forge has yet to find out about such a conflict. A request makes it start.
    pub fn is_conflict_unknown(&self) -> bool {
        self.fields["mergeable_state"] == "unknown"
    }

    /// The branch that its whole stack targets, if it is in one.
    pub fn stack_base(&self) -> Option<String> {
        stack_base(&self.fields)
    }
}

/// A change of a pull request whose webhook is missing.
#[derive(Clone, Copy)]
pub(crate) struct MissedChange<'a> {
    pub(crate) pull: &'a PullDetails,
    pub(crate) action: PullAction,
    pub(crate) previous_head: Option<&'a str>,
    pub(crate) sender: &'a Value,
}

impl MissedChange<'_> {
    /// The title before a change of the draft mark, on a forge where one of `prefixes` is that mark. `None` for other
    /// changes. The API lacks the old title, so this is a likely one.
    pub(crate) fn previous_title(self, prefixes: &[&str]) -> Option<String> {
        let title = self.pull.fields["title"].as_str().unwrap_or_default();
        match self.action {
            PullAction::ConvertedToDraft => Some(without_prefix(title, prefixes).unwrap_or(title).to_owned()),
            PullAction::ReadyForReview => Some(format!("{} {title}", prefixes.first()?)),
            _ => None,
        }
    }
}

/// The rest of a title that starts with one of `prefixes`, in any case.
pub(crate) fn without_prefix<'a>(title: &'a str, prefixes: &[&str]) -> Option<&'a str> {
    prefixes.iter().find_map(|prefix| {
        let (start, rest) = title.split_at_checked(prefix.len())?;
        start.eq_ignore_ascii_case(prefix).then_some(rest.trim_start())
    })
}

/// Only GitHub has stacks of pull requests.
pub(crate) fn stack_base(fields: &Value) -> Option<String> {
    line(&fields["stack"]["base"]["ref"])
}

/// Reads a pull request from the API or from a webhook.
pub(crate) fn state_of(dialect: &dyn Dialect, fields: &Value) -> Option<PullState> {
    let is_object_id = |text: &&str| matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    Some(PullState {
        // It has none if its branch is missing.
        head: dialect.head(fields).as_str().filter(is_object_id).unwrap_or_default().to_owned(),
        // GitLab locks a merge request while it merges it.
        is_open: matches!(fields["state"].as_str()?, "open" | "opened" | "locked"),
        is_draft: dialect.is_draft(fields),
        updated_at: whole_seconds(&fields["updated_at"])?,
    })
}

/// GitLab's API has milliseconds, and its webhooks have none, in a format such as `2026-01-31 12:00:00 UTC`.
pub(crate) fn whole_seconds(value: &Value) -> Option<Timestamp> {
    let from_hook = || {
        let (local, zone) = value.as_str()?.rsplit_once(' ')?;
        format!("{local}{}", if zone == "UTC" { "Z" } else { zone }).parse().ok()
    };
    let parsed: Timestamp = time(value).or_else(from_hook)?;
    Timestamp::from_second(parsed.as_second()).ok()
}
