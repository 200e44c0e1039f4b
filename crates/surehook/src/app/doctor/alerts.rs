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
    let Some(kind) = AlertKind::parse(&alert.kind) else {
        return Finding::fail("alert", found, "See: surehook alert list");
    };
    let check = match kind {
        AlertKind::StorageUnavailable => "storage",
        AlertKind::RepositoryUnavailable => "repository unavailable",
        AlertKind::RepositoryHeld => "repository held",
        AlertKind::RefsUnreadable | AlertKind::RefsSetAside => "refs",
        _ => kind.as_str(),
    };
    let mut lines = runbook::advice(kind, &alert.name);
    lines.push(format!("More: {}", runbook::link("", kind)));
    // Drift concerns ref updates that have since been captured.
    let finding = if kind == AlertKind::Drift { Finding::warn } else { Finding::fail };
    finding(check, found, lines.join("\n"))
}
