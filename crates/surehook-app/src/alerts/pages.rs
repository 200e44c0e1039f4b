//! Stores the planner's decisions, and sends a page again if it became a dead letter or an alert endpoint lacks it.

use std::collections::HashSet;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;
use surehook_core::model::alerts::problem::page::{PageMessage, PageUpdate};
use surehook_core::model::alerts::problem::scopes::is_outbound_fault;
use surehook_core::model::alerts::problem::{Kind, OpenProblem};
use surehook_core::model::alerts::{FOLLOW_UP_EVENT, UPDATE_EVENT};
use surehook_outbox::store::installation::clock;
use surehook_runtime::{DatabaseError, Transaction};
use surehook_store::alerts::{self, changes};
use uuid::Uuid;

use super::planner::{self, FLAPPING_QUIET, Facts, HISTORY};
use super::sql::pagers::{dead_alerts, replay_alert};
use super::sql::{pages, scopes};
use super::{follow_ups, members};

/// The messages to send now.
#[derive(Default)]
pub(super) struct DueMessages {
    pub(super) repeated: Vec<RepeatedTrigger>,
    /// Triggers and resolves.
    pub(super) pages: Vec<PageMessage>,
    pub(super) updates: Vec<PageUpdate>,
    pub(super) follow_up: Option<PageMessage>,
    /// Earlier messages may still be waiting, and may have become stale.
    pub(super) is_alert_endpoint_failing: bool,
}

/// The trigger of an open page, for the alert endpoints that were added after it was sent.
pub(super) struct RepeatedTrigger {
    pub(super) message: PageMessage,
    /// These endpoints have it already.
    pub(super) earlier_recipients: Vec<Uuid>,
}

/// Opens and resolves pages. Needs the monitor's lock.
pub(super) async fn update(transaction: &Transaction<'_>, mute: &[String]) -> Result<DueMessages, DatabaseError> {
    let mut problems = changes::list_open(transaction).await?;
    let pages = pages::list_recent(transaction, HISTORY).await?;
    if problems.is_empty() && !pages.iter().any(|page| page.is_open() || follow_ups::awaits_result(page)) {
        return Ok(DueMessages::default());
    }

    let now = clock::now(transaction).await?;
    add_early_failures(transaction, &mut problems, now).await?;
    let subjects = Vec::from_iter(problems.iter().map(|open| open.problem.subject.as_str()));
    let scopes = &scopes::read(transaction, &subjects).await?;
    let numbers = &pages::numbers(transaction).await?;
    let facts = Facts { problems: &problems, scopes, numbers, mute, quiet: FLAPPING_QUIET, now };
    let mut plan = planner::plan(facts, &pages);

    for page in &plan.opened {
        pages::insert(transaction, page).await?;
    }
    for page in plan.changed.iter().chain(&plan.resolved) {
        pages::update(transaction, page).await?;
    }

    let mut unreceived = pages::address_unreceived(transaction).await?;
    let mut repeated = Vec::new();
    for page in &pages {
        if let Some(earlier_recipients) = unreceived.remove(&page.id()) {
            repeated.push(RepeatedTrigger { message: page.message.clone(), earlier_recipients });
        }
    }

    let follow_up = follow_ups::update(transaction, facts, pages, &mut plan).await?;
    let pages = plan.opened.into_iter().chain(plan.resolved).map(|page| page.message).collect();
    let is_alert_endpoint_failing = problems.iter().any(|open| open.problem.kind == Kind::AlertEndpointFailing);
    Ok(DueMessages { repeated, pages, updates: plan.updates, follow_up, is_alert_endpoint_failing })
}

async fn add_early_failures(
    transaction: &Transaction<'_>,
    problems: &mut Vec<OpenProblem>,
    now: Timestamp,
) -> Result<(), DatabaseError> {
    let known: HashSet<_> = problems.iter().map(|open| (open.problem.kind, open.problem.subject.clone())).collect();
    let mut early = scopes::early_failures(transaction).await?;
    early.retain(|problem| !known.contains(&(problem.kind, problem.subject.clone())));

    // Only its cause shows that a receiver on another host has the same fault.
    if problems.iter().any(|open| is_outbound_fault(open.problem.kind, open.problem.advice_facts().cause)) {
        let mut completed = early.clone();
        members::add(transaction, &mut completed, Duration::MAX).await?;
        for (problem, completed) in early.iter_mut().zip(completed) {
            if is_outbound_fault(completed.kind, completed.cause) {
                problem.cause = completed.cause;
            }
        }
    }

    problems.extend(early.into_iter().map(|problem| OpenProblem::unstored(problem, now)));
    Ok(())
}

/// Replays the messages of open pages, and those about the end of a page whose trigger has arrived. Returns their number.
pub(super) async fn replay_lost(transaction: &Transaction<'_>) -> Result<usize, DatabaseError> {
    let letters = dead_alerts(transaction).await?;
    // The lock keeps a trigger from being queued behind its resolve.
    if !letters.iter().any(|letter| letter.is_due) || !alerts::try_lock(transaction).await? {
        return Ok(0);
    }
    let pages = pages::list_recent(transaction, HISTORY).await?;
    let open = || pages.iter().filter(|page| page.is_open());
    let bodies = letters.iter().map(|letter| serde_json::from_slice::<Value>(&letter.payload).unwrap_or_default());
    let letters = Vec::from_iter(letters.iter().zip(bodies));
    let is_page = |body: &Value| body["event_type"] != FOLLOW_UP_EVENT && body["event_type"] != UPDATE_EVENT;
    let is_trigger = |body: &Value| is_page(body) && body["state"] != "resolved";

    let mut replayed = 0;
    for (letter, body) in letters.iter().filter(|(letter, _)| letter.is_due) {
        // In a chat, a follow-up can take the place of a resolve.
        let is_needed = if body["state"] == "resolved" {
            let mut of_endpoint = letters.iter().filter(|(other, _)| other.endpoint_id == letter.endpoint_id);
            let is_trigger_lost =
                of_endpoint.any(|(_, other)| is_trigger(other) && other["alert_id"] == body["alert_id"]);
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
