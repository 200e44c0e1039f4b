//! Formats the text that deliveries, dead letters and events have in common: pushes, attempts and diagnoses.

use jiff::Timestamp;
use surehook_app::deliveries::AttemptView;
use surehook_app::deliveries::next_steps::Diagnosis;
use surehook_app::pushes::labels::PushSummary;
use surehook_app::views::mask::Mask;
use surehook_core::model::outcome::advice::Step;

use super::{cell, properties, suggestions, table, trimmed, when};

/// Attempts listed with a diagnosis. An outage produces hundreds that are all alike.
const RECENT_ATTEMPTS: usize = 10;
/// The length limit for text that is meant to be shown whole.
pub(crate) const LINE_CHARS_MAX: usize = 4_096;

pub(crate) fn ref_cell(push: &PushSummary) -> String {
    cell(push.short_ref().unwrap_or("-"), 40)
}

pub(crate) fn commit_cell(push: &PushSummary) -> String {
    cell(push.short_commit().unwrap_or("-"), 7)
}

/// Masks before it shortens, because a shortened token may not be recognized.
pub(crate) fn error_cell(error: Option<&str>, mask: Mask, max: usize) -> String {
    cell(&mask.text(error.unwrap_or("-")), max)
}

/// The repository or other aggregate, with the ref and commit of a push.
pub(crate) fn source_text(name: &str, push: &PushSummary) -> String {
    let name = push.source(name);
    let parts: Vec<&str> = [Some(name.as_str()), push.short_ref(), push.short_commit()].into_iter().flatten().collect();
    cell(&parts.join(", "), LINE_CHARS_MAX)
}

/// The given rows, then the diagnosis, the recent attempts, the last response and the next steps.
pub(crate) fn report(
    mut rows: Vec<(&str, String)>,
    diagnosis: &Diagnosis,
    attempts: &[AttemptView],
    now: Timestamp,
    mask: Mask,
) -> String {
    for (label, text) in diagnosis.statements() {
        let text = cell(&mask.text(&text), LINE_CHARS_MAX);
        // A note can end in a command. An error can quote the receiver, so it stays as it is.
        rows.push((label, if label == "note" { suggestions::complete(&text) } else { text }));
    }
    let mut sections = vec![properties(&rows)];
    let (earlier, recent) = attempts.split_at(attempts.len().saturating_sub(RECENT_ATTEMPTS));
    if !earlier.is_empty() {
        sections.push(format!("The last {RECENT_ATTEMPTS} attempts:"));
    }
    sections.extend(attempts_text(recent, now, mask));
    sections.extend(last_response(attempts, mask));
    sections.extend(next_steps(&diagnosis.actions));
    sections.join("\n\n")
}

pub(crate) fn attempts_text(attempts: &[AttemptView], now: Timestamp, mask: Mask) -> Option<String> {
    let mut table = table(&["ATTEMPT", "STARTED", "DURATION", "HTTP", "OUTCOME", "ERROR"]);
    for attempt in attempts {
        let (number, duration) = match attempt.number() {
            Some(number) => (number.to_string(), format!("{} ms", attempt.duration_ms)),
            None => ("-".into(), "-".into()),
        };
        table.add_row([
            number,
            when(attempt.started_at, now),
            duration,
            attempt.status_code.map_or("-".into(), |code| code.to_string()),
            attempt.outcome_label().to_owned(),
            error_cell(attempt.error.as_deref(), mask, 80),
        ]);
    }
    (!attempts.is_empty()).then(|| trimmed(&table))
}

/// The response is quoted with a margin, so that it cannot pass for surehook's own advice.
pub(crate) fn last_response(attempts: &[AttemptView], mask: Mask) -> Option<String> {
    let (attempt, status) = attempts.iter().rev().find_map(|attempt| Some((attempt, attempt.status_code?)))?;
    let heading = format!("Last response (attempt {}, HTTP {status}):", attempt.attempt);
    let body = attempt.response_body.as_deref().unwrap_or_default();
    let heading = if body.trim().is_empty() { format!("{heading} no body") } else { heading };
    let headers: String = attempt.response_headers.iter().map(|(name, value)| format!("{name}: {value}\n")).collect();
    let response = mask.text(format!("{headers}\n{body}").trim_matches('\n'));
    Some(response.lines().fold(heading, |text, line| text + "\n  | " + line))
}

fn next_steps(actions: &[Step]) -> Option<String> {
    let label = |action: &Step| match action {
        Step::SetSecret { .. } => format!("{} (reads stdin):", action.label()),
        _ => format!("{}:", action.label()),
    };
    let width = actions.iter().map(|action| label(action).len()).max()?;
    let steps: Vec<_> =
        actions.iter().map(|action| format!("  {:width$} {}", label(action), action.command())).collect();
    Some(suggestions::complete(&format!("Next steps:\n{}", steps.join("\n"))))
}
