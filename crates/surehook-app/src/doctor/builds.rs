//! Checks that no expected build is missing, and that every running server checks its deadlines.

use surehook_core::model::problem::{Kind, Problem};
use surehook_outbox::Database;
use surehook_outbox::internal::endpoints::{self, BuildDeadline};
use surehook_outbox::store::operate;
use surehook_store::build_checks;
use surehook_store::expected_builds::{self, ExpectedBuild};

use super::Finding;
use crate::AppError;
use crate::deliveries::has_delivered;
use crate::mask::{HIDDEN, Mask};
use crate::wording::{count, span_words};

const EXCERPT_CHARS_MAX: usize = 120;
/// A word of this length that contains a digit may be a credential.
const SECRET_CHARS_MIN: usize = 16;
/// The word after one that contains any of these may be a credential.
const SECRET_LABELS: [&str; 6] = ["token", "secret", "password", "key", "bearer", "basic"];

pub(super) async fn check(database: &Database) -> Result<Vec<Finding>, AppError> {
    let deadlines = endpoints::build_deadlines(database).await?;
    let Some(enabled_at) = deadlines.iter().map(|deadline| deadline.updated_at).min() else { return Ok(Vec::new()) };
    let mut problems = Vec::new();
    for (storage_id, node) in build_checks::stalled(database, enabled_at).await? {
        let details = format!("build deadlines are not being checked on {node}, so missing builds go unnoticed");
        problems.push(Problem::new(Kind::LoopFailing, format!("builds:{storage_id}"), node, details));
    }
    for (build, total) in expected_builds::newest_missing(database).await? {
        if let Some(deadline) = deadlines.iter().find(|deadline| deadline.endpoint_id == build.endpoint_id) {
            let details = describe(database, deadline, &build, total).await?;
            problems.push(Problem::new(Kind::BuildMissing, deadline.endpoint_id, deadline.name.as_str(), details));
        }
    }
    if problems.is_empty() {
        let endpoints = count(deadlines.len(), "endpoint", "endpoints");
        return Ok(vec![Finding::ok("builds", format!("none missing at {endpoints} with a deadline"))]);
    }
    Ok(problems.into_iter().map(Finding::problem).collect())
}

async fn describe(
    database: &Database,
    deadline: &BuildDeadline,
    build: &ExpectedBuild,
    total: i64,
) -> Result<String, AppError> {
    let BuildDeadline { name, context, .. } = deadline;
    let push = &build.push;
    let has_started = build.expectation.started_at.is_some();
    let (awaited, limit_s) = match deadline.result_within_s {
        Some(limit_s) if has_started || limit_s < deadline.within_s => ("result", limit_s),
        _ => ("status", deadline.within_s),
    };
    let mut details = format!(
        "endpoint {name} reported no {awaited} for {context} within {} for commit {:.12} of {} ({:.200})",
        span_words(limit_s.unsigned_abs().into()),
        push.commit_sha,
        build.repository,
        push.ref_name,
    );
    if total > 1 {
        details += &format!(", nor for {}", count(total - 1, "other push", "other pushes"));
    }
    let attempt = operate::attempts(database, build.delivery_id).await?.into_iter().rev().find(has_delivered);
    if let Some((status, body)) = attempt.and_then(|attempt| Some((attempt.status_code?, attempt.response_body))) {
        details += &match excerpt(&body.unwrap_or_default()).as_str() {
            "" => format!(". It answered the webhook with HTTP {status}"),
            text => format!(". It answered the webhook with HTTP {status}: \"{text}\""),
        };
    }
    details += ". Likely causes: ";
    details += &match expected_builds::contexts(database, push).await?.join(", ").as_str() {
        _ if has_started => "the build is queued or hangs, or the CI server lost it".to_owned(),
        "" => "no job matches the repository or ref, the CI server ignored the signature or format, or it cannot report statuses".to_owned(),
        others => format!("--expect-status does not match the reported contexts ({others}), or the job did not start"),
    };
    if build.interruptions > 0 {
        let interrupted = if build.is_on_forge { "surehook or the forge" } else { "surehook" };
        details += &format!("; {interrupted} was interrupted meanwhile, and the CI server may not retry a status");
    }
    if let Some(error) = &build.forge_error {
        details += &format!("; the last read of the forge's statuses and check runs was incomplete: {error}");
    }
    Ok(details)
}

/// The start of a response on one line. Alerts go to third parties, so anything that resembles a credential is hidden.
fn excerpt(body: &str) -> String {
    let words = body.split(|character: char| character.is_whitespace() || character.is_control());
    let line = Mask::Hide.text(&words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" "));
    let is_separator = |character: char| !character.is_alphanumeric() && !"_-+/".contains(character);
    let mut masked = String::new();
    let mut follows_label = false;
    for part in line.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        let is_opaque = word.len() >= SECRET_CHARS_MIN && word.bytes().any(|byte| byte.is_ascii_digit());
        masked += if !word.is_empty() && (follows_label || is_opaque) { HIDDEN } else { word };
        masked += &part[word.len()..];
        if !word.is_empty() {
            follows_label = SECRET_LABELS.iter().any(|label| word.to_lowercase().contains(label));
        }
    }
    let ellipsis = if masked.chars().count() > EXCERPT_CHARS_MAX { "…" } else { "" };
    format!("{masked:.EXCERPT_CHARS_MAX$}{ellipsis}")
}
