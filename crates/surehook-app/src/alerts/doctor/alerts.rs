//! Adds the problems that the checks could not observe themselves: open alerts, and those of the serving process.

use std::collections::HashSet;

use jiff::Timestamp;
use surehook_core::manual;
use surehook_core::model::alerts::problem::{Kind, Problem};
use surehook_store::alerts::{self, StoredAlert};

use super::Finding;
use crate::wording::span_words;
use crate::{App, AppError};

/// `repeated` names the checks that have just run. Their findings are newer than their alerts.
pub(super) async fn add(
    app: &App,
    repeated: &[&str],
    now: Timestamp,
    findings: &mut Vec<Finding>,
) -> Result<(), AppError> {
    let key = |finding: &Finding| finding.problem.as_ref().map(|problem| (problem.kind, problem.subject.clone()));
    let mut known: HashSet<_> = findings.iter().filter_map(key).collect();
    let open = alerts::list_open_except(&app.database, repeated).await?.into_iter().map(|alert| evaluate(alert, now));
    let reported = app.problems.reported().into_iter().map(Finding::problem);
    findings.extend(open.chain(reported).filter(|finding| key(finding).is_none_or(|key| known.insert(key))));
    Ok(())
}

fn evaluate(StoredAlert { alert, facts, .. }: StoredAlert, now: Timestamp) -> Finding {
    let age = span_words((now.as_second() - alert.opened_at.as_second()).max(0).unsigned_abs());
    let found = format!("{} (for {age})", alert.details);
    let Some(kind) = Kind::parse(&alert.kind) else {
        return Finding::fail("alert", found, "See: surehook alert list");
    };
    let advice = format!("{}\nMore: {}", kind.advice_for(&alert.name, facts).join("\n"), manual::runbook(kind.name()));
    Finding::problem(Problem::new(kind, alert.subject, alert.name, found)).with_advice(advice)
}
