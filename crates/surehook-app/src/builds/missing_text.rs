//! The text about missing builds, for alerts and explanations: the repositories, the newest build, and the likely causes.

use std::collections::BTreeSet;

use surehook_core::model::builds::pull_request::number_in;
use surehook_core::model::builds::{ContextGlob, Reports};
use surehook_core::model::pushes::payload::PushEvent;
use surehook_forge::hooks::PullRequestHeading;
use surehook_outbox::Database;
use surehook_outbox::internal::bodies::inspect_payloads;
use surehook_outbox::internal::endpoints::{BuildDeadline, SendMode};
use surehook_outbox::model::target::NATIVE;
use surehook_outbox::store::operate;
use surehook_store::builds::expected::{self, ExpectedBuild};
use surehook_store::builds::missing::Misses;
use uuid::Uuid;

use super::statuses::plain;
use super::{built_elsewhere, former_name, without_ci};
use crate::AppError;
use crate::diagnosis::attempts::has_delivered;
use crate::views::mask::{HIDDEN, Mask};
use crate::wording::{count, span_words};

/// Chat messages show this much of the details, and PagerDuty's summary a little more.
const DETAILS_BYTES_MAX: usize = 1_000;
/// The names get this much room even if the end of the causes is then cut off.
const NAMES_BYTES_MIN: usize = 400;
const TITLE_CHARS_MAX: usize = 72;
const BYSTANDERS_MAX: usize = 5;
const AUTHOR_CHARS_MAX: usize = 40;
const EXCERPT_CHARS_MAX: usize = 120;
/// A word of this length that contains a digit may be a credential.
const SECRET_CHARS_MIN: usize = 16;
/// The word after one that contains any of these may be a credential.
const SECRET_LABELS: [&str; 6] = ["token", "secret", "password", "key", "bearer", "basic"];

/// Returns the text, and the delivery that it names. `misses` is not empty, and has the newest first.
pub(crate) async fn describe(
    database: &Database,
    deadline: &BuildDeadline,
    misses: &[&Misses],
) -> Result<(String, Option<Uuid>), AppError> {
    let mut delivery_id = None;
    let mut report = format!("a build is missing at endpoint {}", deadline.name);
    if let Some(newest) = misses.first() {
        let builds = expected::of_event(database, newest.newest_event_id).await?;
        if let Some(build) = builds.iter().find(|build| build.endpoint_id == deadline.endpoint_id) {
            let total = misses.iter().map(|group| group.builds).sum();
            let sentences = explain_missing_build(database, deadline, build, true).await?;
            let heading = heading(database, build).await?;
            report = format!("{}. {}", unreported(deadline, build, &heading, total), sentences.join(". "));
            delivery_id = Some(build.delivery_id);
        }
    }

    let repositories = BTreeSet::from_iter(misses.iter().map(|group| group.repository.as_str()));
    Ok((with_repositories(&deadline.name, &Vec::from_iter(repositories), &report), delivery_id))
}

/// Puts as many names before the report as fit into a message. The report itself names one repository.
fn with_repositories(endpoint: &str, repositories: &[&str], report: &str) -> String {
    let total = repositories.len();
    if total == 1 {
        return report.to_owned();
    }
    let text = |shown: usize| {
        let names = repositories[..shown].join(", ");
        let rest = match total - shown {
            0 => String::new(),
            more => format!(" and {more} more (see surehook build list --state missing --endpoint {endpoint})"),
        };
        let text =
            format!("builds are missing in {total} repositories. They are {names}{rest}. Most recently, {report}");
        (text, names.len())
    };
    let longer = (2..=total).map(text).take_while(|(_, names_bytes)| *names_bytes <= DETAILS_BYTES_MAX);
    let fitting =
        longer.filter(|(text, names_bytes)| text.len() <= DETAILS_BYTES_MAX || *names_bytes <= NAMES_BYTES_MIN);
    fitting.last().unwrap_or_else(|| text(total.min(1))).0
}

/// Its first sentence is short enough for a notification on a phone.
fn unreported(deadline: &BuildDeadline, build: &ExpectedBuild, heading: &str, total: i64) -> String {
    let push = &build.push;
    let (awaited, limit_s) = match deadline.result_within_s {
        Some(limit_s) if build.expectation.started_at.is_some() || limit_s < deadline.within_s => ("result", limit_s),
        _ => ("status", deadline.within_s),
    };
    let origin = match number_in(&push.ref_name) {
        Some(number) => format!("pull request {number}"),
        None => format!("{:.200}", push.ref_name),
    };
    let outcome = if build.expectation.started_at.is_some() { "has not finished" } else { "is missing" };
    let matching = match deadline.context.as_str() {
        "*" => String::new(),
        glob => format!(" that matches {glob}"),
    };
    let others = match total - 1 {
        0 => String::new(),
        others => format!(". {} also missing", count(others, "other build is", "other builds are")),
    };
    format!(
        "the build of {} ({origin}) {outcome}. Commit {:.12} got no {awaited}{matching} within {} at endpoint {} \
         (delivery {}){heading}{others}",
        build.repository,
        push.commit_sha,
        span_words(limit_s.unsigned_abs().into()),
        deadline.name,
        build.delivery_id,
    )
}

/// A further sentence with the title and author of the commit or pull request. Empty if the event has expired.
async fn heading(database: &Database, build: &ExpectedBuild) -> Result<String, AppError> {
    let mut title = None;
    let mut author = None;
    inspect_payloads(database, &[build.push.event_id], |_, event| {
        if build.push.is_pull_request() {
            let heading = PullRequestHeading::read(event.payload);
            title = heading.title;
            author = heading.author;
        } else if let Ok(PushEvent { head_commit: Some(commit), .. }) = serde_json::from_slice(event.payload) {
            title = Some(commit.title().to_owned());
            author = Some(commit.author.name);
        }
    })
    .await?;
    let Some(title) = title else { return Ok(String::new()) };
    let by = author.map(|name| format!(" by {}", shortened(&plain(&name), AUTHOR_CHARS_MAX))).unwrap_or_default();
    Ok(format!(". The change is \"{}\"{by}", shortened(&Mask::Hide.text(&plain(&title)), TITLE_CHARS_MAX)))
}

fn shortened(text: &str, chars_max: usize) -> String {
    let ellipsis = if text.chars().count() > chars_max { "…" } else { "" };
    format!("{text:.chars_max$}{ellipsis}")
}

/// Sentences without final periods about a missing build: what became of its webhook, and the likely causes. Only an
/// administrator gets the response's body, errors and the endpoint's scopes.
pub(crate) async fn explain_missing_build(
    database: &Database,
    deadline: &BuildDeadline,
    build: &ExpectedBuild,
    is_for_admin: bool,
) -> Result<Vec<String>, AppError> {
    let mut sentences = Vec::from_iter(webhook_outcome(database, deadline, build, is_for_admin).await?);
    if let Some(former) = former_name(database, build).await?.filter(|_| deadline.has_url) {
        let advice = if build.push.is_pull_request() || deadline.format == NATIVE {
            "A redelivery keeps the old name, so push another commit or start the build in the CI server"
        } else {
            "A redelivery has the new name"
        };
        sentences.push(format!("The repository was named {former} then. {advice}"));
    }
    if is_for_admin {
        sentences.extend(without_ci::advice(database, build).await?);
        sentences.extend(Box::pin(built_elsewhere::advice(database, deadline, build)).await?);
    }
    let mut causes = likely_causes(database, deadline, build).await?;
    if build.interruptions > 0 {
        let interrupted = if build.is_on_forge { "surehook or the forge" } else { "surehook" };
        causes += &format!("; {interrupted} was interrupted meanwhile, and the CI server may not retry a status");
    }
    if let Some(error) = build.forge_error.as_ref().filter(|_| is_for_admin) {
        causes += &format!("; {error}");
    }
    sentences.push(format!("Likely causes: {causes}"));
    Ok(sentences)
}

async fn webhook_outcome(
    database: &Database,
    deadline: &BuildDeadline,
    build: &ExpectedBuild,
    quotes_body: bool,
) -> Result<Option<String>, AppError> {
    if !build.is_sent {
        if let Some(obstacle) = build.rescue_obstacle {
            return Ok(Some(format!("surehook sent no webhook, because {}", obstacle.describe())));
        }
        let outcome = match deadline.send {
            _ if build.rescued_at.is_some() => "surehook tried to send the webhook, but it was not delivered",
            SendMode::Never => "surehook sent no webhook, because the endpoint only alerts",
            _ if build.expectation.started_at.is_some() => "surehook sent no webhook, because the build had started",
            SendMode::IfMissing | SendMode::Always => {
                "surehook sent no webhook, as it could repeat a build or cancel a newer one"
            }
        };
        return Ok(Some(outcome.to_owned()));
    }
    let attempt = operate::attempts(database, build.delivery_id).await?.into_iter().rev().find(has_delivered);
    let Some((status, body)) = attempt.and_then(|attempt| Some((attempt.status_code?, attempt.response_body))) else {
        return Ok(None);
    };
    let sent = if build.rescued_at.is_some() { ", which surehook sent after the first deadline," } else { "" };
    let answer = format!("The CI server answered the webhook{sent} with HTTP {status}");
    Ok(Some(match excerpt(&body.filter(|_| quotes_body).unwrap_or_default()).as_str() {
        "" => answer,
        text => format!("{answer}: \"{text}\""),
    }))
}

async fn likely_causes(
    database: &Database,
    deadline: &BuildDeadline,
    build: &ExpectedBuild,
) -> Result<String, AppError> {
    let reports = super::read_reports(database, &[&build.push], deadline).await?;
    if build.expectation.started_at.is_some() {
        let pending = reports.coverage(&build.push).status.map(|status| shortened(&status.context, TITLE_CHARS_MAX));
        let pending = pending.map(|context| format!(" (\"{context}\" is still pending)")).unwrap_or_default();
        return Ok(format!("the build hangs{pending}, or the CI server lost it or has no runner for it"));
    }

    if let Some(cause) = why_unproven(&reports, build) {
        return Ok(cause);
    }

    let contexts = expected::contexts(database, &build.push).await?;
    if !build.is_sent && contexts.is_empty() {
        return Ok(
            "the forge's webhook was lost, no job matches the change, or the CI server cannot report statuses".into()
        );
    }
    Ok(why_unstarted(number_in(&build.push.ref_name).is_some(), &deadline.context, contexts))
}

/// `None` unless the commit has statuses that prove no build.
fn why_unproven(reports: &Reports, build: &ExpectedBuild) -> Option<String> {
    let bystanders = reports.bystanders(&build.push);
    let quoted = |context: &str| format!("\"{}\"", shortened(context, TITLE_CHARS_MAX));
    for report in bystanders.iter().rev() {
        if let Some(failure) = report.origin.start_failure {
            return Some(format!(
                "the run {} executed nothing: {}",
                quoted(&report.status.context),
                failure.describe()
            ));
        }
    }

    let lost = "the usual CI has not reported, so its webhook was lost or its workflow is broken";
    let unrecognized = reports.unrecognized_contexts(&build.push);
    if unrecognized.is_empty() {
        return bystanders.last().map(|report| format!("{lost}; {} is no build", quoted(&report.status.context)));
    }
    let contexts = Vec::from_iter(unrecognized.iter().take(BYSTANDERS_MAX).map(|context| quoted(context))).join(", ");
    Some(format!(
        "{lost}. The commit has only {contexts}. If that is your CI, --remember accepts it; if it is a bot, use \
         --remember only with --similar"
    ))
}

/// `contexts` were reported for the commit. Any that match `glob` belong to another push or pull request.
fn why_unstarted(is_pull_request: bool, glob: &str, mut contexts: Vec<String>) -> String {
    let is_reported = !contexts.is_empty();
    let glob = ContextGlob::parse(glob).ok();
    contexts.retain(|context| !glob.as_ref().is_some_and(|glob| glob.matches(context)));
    let mismatch = format!("--expect-status does not match the reported contexts ({})", contexts.join(", "));
    let skipped = "no job builds pull requests, the CI server skips this one or awaits an approval, as for a fork";
    match (is_pull_request, is_reported, contexts.is_empty()) {
        (true, false, _) => format!("{skipped}, or it cannot report statuses"),
        (true, true, true) => format!("{skipped}, or it has built only the branch"),
        // The other contexts are usually those of the branch's build.
        (true, true, false) => format!("{skipped}, or {mismatch}"),
        (false, false, _) => "no job matches the repository or ref, the CI server ignored the signature or format, or it cannot report statuses".to_owned(),
        (false, true, true) => "the CI server has built this commit only for another ref or a pull request, as when it ignores tags (if statuses name no ref, the first build is assumed to be the branch's)".to_owned(),
        (false, true, false) => format!("{mismatch}, or the job did not start"),
    }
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
    shortened(&masked, EXCERPT_CHARS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_names_as_many_repositories_as_fit() {
        let names = Vec::from_iter((0..200).map(|number| format!("acme/app-{number:03}")));
        let names = Vec::from_iter(names.iter().map(String::as_str));
        assert_eq!(with_repositories("ci", &names[..1], "failed"), "failed");
        assert_eq!(
            with_repositories("ci", &names[..2], "failed"),
            "builds are missing in 2 repositories. They are acme/app-000, acme/app-001. Most recently, failed"
        );
        for (report_bytes, named, is_whole) in [(300, 40, true), (900, 28, false)] {
            let text = with_repositories("ci", &names, &"x".repeat(report_bytes));
            assert_eq!(text.matches("acme/").count(), named, "{text}");
            let rest = format!("and {} more (see surehook build list --state missing --endpoint ci)", 200 - named);
            assert!(text.contains(&rest), "{text}");
            assert_eq!(text.len() <= DETAILS_BYTES_MAX, is_whole);
        }
    }

    #[test]
    fn the_causes_fit_the_subject_and_blame_the_glob_only_for_other_contexts() {
        let mismatch = "does not match the reported contexts (lint)";
        for (is_pull_request, contexts, cause, is_mismatch) in [
            (true, &[][..], "no job builds pull requests", false),
            (true, &["ci/test"], "built only the branch", false),
            (true, &["ci/test", "lint"], "no job builds pull requests", true),
            (false, &[], "no job matches the repository", false),
            (false, &["CI/test"], "only for another ref", false),
            (false, &["lint"], "the job did not start", true),
        ] {
            let text = why_unstarted(is_pull_request, "ci/*", contexts.iter().map(ToString::to_string).collect());
            assert!(text.contains(cause), "{text}");
            assert_eq!(text.contains(mismatch), is_mismatch, "{text}");
        }
    }
}
