//! Reduces a push's lines to the one result that every page and command shows. Pure.

use std::cmp::Reverse;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{EndpointProgress, ProgressState};
use crate::OpenEnum;
use crate::builds::BuildState;

/// What became of a push or pull request.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PushOutcome {
    /// The first of these that applies at any endpoint: `failed`, `missing`, `undelivered`, `superseded`, `dismissed`,
    /// `delayed`, `running`, `waiting`, `passed`, `unconfirmed`, `no_build`, `delivered` or `not_sent`.
    #[schema(value_type = String)]
    pub result: OpenEnum<PushResult>,
    /// A build started after `if-missing` had sent its webhook.
    pub is_rescued: bool,
    /// The endpoint that decides the result.
    pub endpoint: Option<String>,
    /// The reason for the result, for people.
    pub detail: String,
    /// The page of the build that decides the result. Always an HTTP or HTTPS URL.
    pub target_url: Option<String>,
}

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
    Passed,
    Waiting,
    Running,
    /// A webhook is paused, blocked or being retried.
    Delayed,
    /// An operator dismissed the missing build.
    Dismissed,
    Superseded,
    /// A webhook is a dead letter, or an operator skipped it.
    Undelivered,
    Missing,
    Failed,
}

impl PushOutcome {
    /// Endpoints without a delivery do not count, so a list need not examine them.
    pub(crate) fn of(lines: &[EndpointProgress]) -> Self {
        let with_delivery = lines.iter().filter(|line| line.delivery_id.is_some());
        let decisive = with_delivery.max_by_key(|&line| (result_at(line), Reverse(&line.endpoint)));
        Self {
            result: decisive.map_or(PushResult::NotSent, result_at).into(),
            is_rescued: lines.iter().any(|line| line.is_rescued),
            endpoint: decisive.map(|line| line.endpoint.clone()),
            detail: decisive.map_or("no endpoint has a webhook for it", |line| line.detail.as_str()).to_owned(),
            target_url: decisive.and_then(|line| line.target_url.clone()),
        }
    }
}

impl fmt::Display for PushOutcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.result, if self.is_rescued { " (rescued)" } else { "" })
    }
}

fn result_at(line: &EndpointProgress) -> PushResult {
    match line.state {
        _ if line.is_unconfirmed => PushResult::Unconfirmed,
        _ if line.is_withheld() || matches!(line.build, Some(BuildState::Excused(_))) => PushResult::NoBuild,
        ProgressState::Filtered | ProgressState::NotSent => PushResult::NotSent,
        ProgressState::Delivered => PushResult::Delivered,
        ProgressState::Queued | ProgressState::Waiting => PushResult::Waiting,
        ProgressState::Paused | ProgressState::Blocked | ProgressState::Retrying => PushResult::Delayed,
        ProgressState::Undelivered => PushResult::Undelivered,
        ProgressState::Running => PushResult::Running,
        ProgressState::Passed => PushResult::Passed,
        ProgressState::Failed => PushResult::Failed,
        ProgressState::Superseded => PushResult::Superseded,
        ProgressState::Missing if line.build == Some(BuildState::Dismissed) => PushResult::Dismissed,
        ProgressState::Missing => PushResult::Missing,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::*;

    fn line(word: &str) -> EndpointProgress {
        let (state, detail) = match word {
            "withheld" | "unconfirmed" => ("not_sent", "webhook left to the forge"),
            "rescued" => ("passed", ""),
            state => (state, ""),
        };
        let fields = json!({
            "endpoint_id": Uuid::nil(), "endpoint": word, "state": state, "detail": detail,
            "delivery_id": (word != "filtered").then_some(Uuid::nil()),
            "is_rescued": word == "rescued", "is_unconfirmed": word == "unconfirmed",
        });
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn no_endpoint_hides_a_problem_at_another() {
        for (states, expected) in [
            ("", "not sent"),
            ("filtered", "not sent"),
            ("withheld delivered", "no build"),
            ("unconfirmed delivered", "unconfirmed"),
            ("passed delivered withheld unconfirmed filtered", "passed"),
            ("passed queued", "waiting"),
            ("passed waiting running", "running"),
            ("passed retrying", "delayed"),
            ("passed undelivered", "undelivered"),
            ("passed running missing", "missing"),
            ("rescued", "passed (rescued)"),
            ("rescued missing failed", "failed (rescued)"),
        ] {
            let mut lines = Vec::from_iter(states.split_whitespace().map(line));
            assert_eq!(PushOutcome::of(&lines).to_string(), expected, "{states}");
            lines.reverse();
            assert_eq!(PushOutcome::of(&lines).to_string(), expected, "{states}, reversed");
        }
    }
}
