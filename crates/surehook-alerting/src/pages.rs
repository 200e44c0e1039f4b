//! Stores the planner's decisions, and sends a page again if it became a dead letter.

use std::collections::HashSet;

use serde_json::Value;
use surehook_core::model::alerts::problem::OpenProblem;
use surehook_core::model::alerts::problem::page::{Page, PageMessage};
use surehook_outbox::internal::clock;
use surehook_outbox::internal::{dead_alerts, replay_alert};
use surehook_outbox::{DatabaseError, Transaction};
use surehook_store::alerts::{self, changes, pages, scopes};

use crate::planner::{self, FLAPPING_QUIET, Facts, HISTORY};

/// Opens and resolves pages, and returns their messages. Needs the monitor's lock.
pub(crate) async fn update(transaction: &Transaction<'_>, mute: &[String]) -> Result<Vec<PageMessage>, DatabaseError> {
    pages::take_over(transaction).await?;
    let mut problems = changes::list_open(transaction).await?;
    let pages = pages::list_recent(transaction, HISTORY).await?;
    if problems.is_empty() && !pages.iter().any(Page::is_open) {
        return Ok(Vec::new());
    }
    let now = clock::now(transaction).await?;
    let known: HashSet<_> = problems.iter().map(|open| (open.problem.kind, open.problem.subject.clone())).collect();
    for problem in scopes::early_failures(transaction).await? {
        if !known.contains(&(problem.kind, problem.subject.clone())) {
            problems.push(OpenProblem::unstored(problem, now));
        }
    }
    let subjects = Vec::from_iter(problems.iter().map(|open| open.problem.subject.as_str()));
    let scopes = &scopes::read(transaction, &subjects).await?;
    let numbers = &pages::numbers(transaction).await?;
    let plan = planner::plan(Facts { problems: &problems, scopes, numbers, mute, quiet: FLAPPING_QUIET, now }, &pages);
    for page in &plan.opened {
        pages::insert(transaction, page).await?;
    }
    for page in plan.changed.iter().chain(&plan.resolved) {
        pages::update(transaction, page).await?;
    }
    Ok(plan.opened.into_iter().chain(plan.resolved).map(|page| page.message).collect())
}

/// Replays the triggers of open pages, and the resolves whose trigger has arrived. Returns their number.
pub(crate) async fn replay_lost(transaction: &Transaction<'_>) -> Result<usize, DatabaseError> {
    let letters = dead_alerts(transaction).await?;
    // The lock keeps a trigger from being queued behind its resolve.
    if !letters.iter().any(|letter| letter.is_due) || !alerts::try_lock(transaction).await? {
        return Ok(0);
    }
    let pages = pages::list_recent(transaction, HISTORY).await?;
    let open = || pages.iter().filter(|page| page.is_open());
    let bodies = letters.iter().map(|letter| serde_json::from_slice::<Value>(&letter.payload).unwrap_or_default());
    let letters = Vec::from_iter(letters.iter().zip(bodies));
    let mut replayed = 0;
    for (letter, body) in letters.iter().filter(|(letter, _)| letter.is_due) {
        let is_needed = if body["state"] == "resolved" {
            let of_endpoint = letters.iter().filter(|(other, _)| other.endpoint_id == letter.endpoint_id);
            let is_trigger_lost = of_endpoint.filter(|(_, other)| other["alert_id"] == body["alert_id"]).count() > 1;
            // Releases before 0.5.0 reused their keys.
            !is_trigger_lost && open().all(|page| body["dedup_key"] != page.message.dedup_key)
        } else {
            open().any(|page| body["alert_id"] == page.id().to_string())
        };
        if is_needed && replay_alert(transaction, letter).await? {
            replayed += 1;
        }
    }
    Ok(replayed)
}
