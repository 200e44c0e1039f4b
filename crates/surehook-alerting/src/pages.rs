//! Stores the planner's decisions, and sends a page again if it became a dead letter.

use std::collections::HashSet;

use jiff::Timestamp;
use serde_json::Value;
use surehook_core::model::alerts::FOLLOW_UP_EVENT;
use surehook_core::model::alerts::problem::page::{Page, PageMessage};
use surehook_core::model::alerts::problem::{Kind, OpenProblem};
use surehook_outbox::internal::clock;
use surehook_outbox::internal::{dead_alerts, replay_alert};
use surehook_outbox::{DatabaseError, Transaction};
use surehook_store::alerts::{self, changes, pages, scopes};

use crate::follow_ups::{self, ReportedBuilds};
use crate::planner::{self, FLAPPING_QUIET, Facts, HISTORY, Plan};

/// The messages to send now.
#[derive(Default)]
pub(crate) struct DueMessages {
    /// Triggers and resolves.
    pub(crate) pages: Vec<PageMessage>,
    pub(crate) follow_up: Option<PageMessage>,
}

/// Opens and resolves pages. Needs the monitor's lock.
pub(crate) async fn update(transaction: &Transaction<'_>, mute: &[String]) -> Result<DueMessages, DatabaseError> {
    pages::take_over(transaction).await?;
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

    let follow_up = report_builds(transaction, facts, pages, &mut plan).await?;
    let pages = plan.opened.into_iter().chain(plan.resolved).map(|page| page.message).collect();
    Ok(DueMessages { pages, follow_up })
}

async fn add_early_failures(
    transaction: &Transaction<'_>,
    problems: &mut Vec<OpenProblem>,
    now: Timestamp,
) -> Result<(), DatabaseError> {
    let known: HashSet<_> = problems.iter().map(|open| (open.problem.kind, open.problem.subject.clone())).collect();
    for problem in scopes::early_failures(transaction).await? {
        if !known.contains(&(problem.kind, problem.subject.clone())) {
            problems.push(OpenProblem::unstored(problem, now));
        }
    }
    Ok(())
}

/// Adds the outcomes of their builds to the plan's resolves. Returns the follow-up that is due.
async fn report_builds(
    transaction: &Transaction<'_>,
    facts: Facts<'_>,
    earlier: Vec<Page>,
    plan: &mut Plan,
) -> Result<Option<PageMessage>, DatabaseError> {
    let current = |page: Page| plan.resolved.iter().find(|other| other.id() == page.id()).cloned().unwrap_or(page);
    let pages = earlier.into_iter().map(current).chain(plan.opened.iter().cloned());
    let mut builds = ReportedBuilds::new(transaction, pages, facts.problems);

    for page in &plan.opened {
        builds.open(&page.message);
    }
    for page in &mut plan.resolved {
        builds.resolve(page).await?;
    }

    let is_muted = facts.mute.iter().any(|kind| kind == Kind::BuildMissing.name());
    let follow_up = if is_muted { None } else { builds.follow_up(facts.now).await? };
    builds.save().await?;
    Ok(follow_up)
}

/// Replays the triggers and follow-ups of open pages, and the resolves whose trigger has arrived. Returns their number.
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
    let is_page = |body: &Value| body["event_type"] != FOLLOW_UP_EVENT;

    let mut replayed = 0;
    for (letter, body) in letters.iter().filter(|(letter, _)| letter.is_due) {
        let is_needed = if body["state"] == "resolved" && is_page(body) {
            let of_endpoint =
                letters.iter().filter(|(other, body)| other.endpoint_id == letter.endpoint_id && is_page(body));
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
