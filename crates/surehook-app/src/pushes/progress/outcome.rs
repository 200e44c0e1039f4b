//! Reduces a push's lines to the one result that every page and command shows. Pure.

use std::fmt;

use serde::{Deserialize, Serialize};
use surehook_core::model::pushes::result::{EndpointResult, PushResult};
use utoipa::ToSchema;

use super::{EndpointProgress, ProgressState};
use crate::OpenEnum;

/// What became of a push or pull request.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PushOutcome {
    /// The first of these that applies at any endpoint: `failed`, `missing`, `undelivered`, `cancelled`, `superseded`,
    /// `dismissed`, `delayed`, `running`, `waiting`, `passed`, `covered`, `unconfirmed`, `no_build`, `delivered` or
    /// `not_sent`. A result that keeps the commit from passing always precedes `passed`.
    #[schema(value_type = String)]
    pub result: OpenEnum<PushResult>,
    /// A later commit that contains this one, and was built instead.
    pub covered_by: Option<String>,
    /// A build is or was missing.
    pub was_missed: bool,
    /// A build started after `if-missing` had sent its webhook.
    pub is_rescued: bool,
    /// The endpoint that decides the result.
    pub endpoint: Option<String>,
    /// The reason for the result, for people.
    pub detail: String,
    /// What the push waits for, or what has superseded it, at the endpoints that deploy. For people.
    pub deployments: Vec<String>,
    /// The page of the build that decides the result. Always an HTTP or HTTPS URL.
    pub target_url: Option<String>,
}

impl PushOutcome {
    /// Whether a build was missing, and the result no longer says so.
    pub fn has_missed_mark(&self) -> bool {
        self.was_missed && self.result != PushResult::Missing
    }

    /// Endpoints without a delivery do not count, so a list need not examine them.
    pub(crate) fn of(lines: &[EndpointProgress]) -> Self {
        let mut with_delivery = Vec::from_iter(lines.iter().filter(|line| line.delivery_id.is_some()));
        with_delivery.sort_by(|one, other| one.endpoint.cmp(&other.endpoint));
        let results = Vec::from_iter(with_delivery.iter().copied().map(result_of));
        let decisive = EndpointResult::decisive(&results).map(|index| with_delivery[index]);
        Self {
            result: decisive.map_or(PushResult::NotSent, shown_result).into(),
            covered_by: decisive.and_then(|line| line.covered_by.clone()),
            was_missed: lines.iter().any(|line| line.was_missed),
            is_rescued: lines.iter().any(|line| line.is_rescued),
            endpoint: decisive.map(|line| line.endpoint.clone()),
            detail: decisive.map_or_else(|| "no endpoint has a webhook for it".into(), EndpointProgress::reason),
            deployments: with_delivery.iter().copied().filter_map(describe_deployment).collect(),
            target_url: decisive.and_then(|line| line.target_url.clone()),
        }
    }
}

impl fmt::Display for PushOutcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rescued = if self.is_rescued { " (rescued)" } else { "" };
        let missed = if self.has_missed_mark() { " (missed)" } else { "" };
        write!(formatter, "{}{rescued}{missed}", self.result)
    }
}

/// What a line contributes to the result of its push or commit.
pub(super) fn result_of(line: &EndpointProgress) -> EndpointResult {
    EndpointResult {
        shown: shown_result(line),
        wait: line.result(),
        expects_build: line.expects_build,
        has_ended: line.has_ended(),
        awaits_status: line.awaits_status,
    }
}

fn describe_deployment(line: &EndpointProgress) -> Option<String> {
    let deployment = line.deployment.as_ref()?;
    Some(format!("{}: {}", line.endpoint, deployment.detail))
}

fn shown_result(line: &EndpointProgress) -> PushResult {
    if line.is_cancelled {
        return PushResult::Cancelled;
    }
    if line.covered_by.is_some() {
        return PushResult::Covered;
    }
    if line.has_passed_on_branch {
        return PushResult::NoBuild;
    }
    if let Some(build) = line.build {
        return build.result();
    }
    match line.state {
        _ if line.deployment.is_some() && line.state != ProgressState::Delivered => PushResult::NotSent,
        _ if line.is_unconfirmed => PushResult::Unconfirmed,
        _ if line.is_withheld() => PushResult::NoBuild,
        ProgressState::Filtered | ProgressState::NotSent => PushResult::NotSent,
        ProgressState::Delivered => PushResult::Delivered,
        ProgressState::Queued | ProgressState::Waiting => PushResult::Waiting,
        ProgressState::Paused | ProgressState::Blocked | ProgressState::Retrying => PushResult::Delayed,
        ProgressState::Undelivered => PushResult::Undelivered,
        ProgressState::Running => PushResult::Running,
        ProgressState::Passed => PushResult::Passed,
        ProgressState::Failed => PushResult::Failed,
        ProgressState::Superseded => PushResult::Superseded,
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
            "covered" | "cancelled" => ("failed", ""),
            state => (state, ""),
        };
        let fields = json!({
            "endpoint_id": Uuid::nil(), "endpoint": word, "state": state, "detail": detail,
            "delivery_id": (word != "filtered").then_some(Uuid::nil()),
            "is_rescued": word == "rescued", "is_unconfirmed": word == "unconfirmed",
            "is_cancelled": word == "cancelled", "covered_by": (word == "covered").then_some("3f2a91c"),
            "is_queued": false, "builds_ahead": 0, "notes": [], "was_missed": false, "has_passed_on_branch": false,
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
            ("covered delivered", "covered"),
            ("covered passed", "covered"),
            ("cancelled passed", "cancelled"),
            ("covered cancelled missing", "missing"),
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
