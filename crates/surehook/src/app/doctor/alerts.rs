//! Reports open alerts with their runbook steps.

use jiff::Timestamp;
use surehook_outbox::Database;

use super::Finding;
use crate::app::AppError;
use crate::app::wording::span_words;
use crate::model::runbook;
use crate::store::alerts::{self, Alert, AlertKind};

pub(super) async fn check(database: &Database, now: Timestamp) -> Result<Vec<Finding>, AppError> {
    Ok(alerts::list_open(database).await?.iter().map(|alert| evaluate(alert, now)).collect())
}

fn evaluate(alert: &Alert, now: Timestamp) -> Finding {
    let age = span_words((now.as_second() - alert.opened_at.as_second()).max(0).unsigned_abs());
    let found = format!("{} (for {age})", alert.details);
    let Some(entry) = runbook::Entry::of(&alert.kind, &alert.name) else {
        return Finding::fail("alert", found, "See: surehook alert list");
    };
    let kind = AlertKind::parse(&alert.kind);
    let check = match kind {
        Some(AlertKind::StorageUnavailable) => "storage",
        Some(AlertKind::RepositoryUnavailable) => "repository unavailable",
        Some(AlertKind::RepositoryHeld) => "repository held",
        Some(AlertKind::RefsUnreadable | AlertKind::RefsSetAside) => "refs",
        _ => &alert.kind,
    };
    let mut lines = entry.advice;
    lines.push(format!("More: {}", runbook::link_to("", &alert.kind)));
    // Drift concerns ref updates that have since been captured.
    let finding = if kind == Some(AlertKind::Drift) { Finding::warn } else { Finding::fail };
    finding(check, found, lines.join("\n"))
}
