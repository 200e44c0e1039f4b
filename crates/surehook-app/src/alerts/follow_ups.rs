//! Keeps the chat informed about single builds, which pages combine.
//!
//! This file reads the facts and stores the result. `reported` decides.
//!
//! A follow-up has its own event type, which keeps it from the receivers for which any further message is a new page.

mod reported;
#[cfg(test)]
mod tests;

use surehook_core::model::alerts::builds::MissingRef;
use surehook_core::model::alerts::message::ended_builds;
use surehook_core::model::alerts::problem::page::{Page, PageMessage};
use surehook_core::model::alerts::problem::{Kind, subject_id};
use surehook_runtime::{DatabaseError, Transaction};

use self::reported::ReportedBuilds;
use super::planner::{Facts, Plan};
use super::sql::pages;
use crate::builds::sql::outcomes;

/// Whether a follow-up about this page may still be needed after it has resolved.
pub(super) fn awaits_result(page: &Page) -> bool {
    page.message.builds.listed.iter().any(|build| !build.result.is_final())
}

/// Adds the outcomes of their builds to the plan's resolves. Returns the follow-up that is due. `earlier` are the pages
/// before the plan.
pub(super) async fn update(
    transaction: &Transaction<'_>,
    facts: Facts<'_>,
    earlier: Vec<Page>,
    plan: &mut Plan,
) -> Result<Option<PageMessage>, DatabaseError> {
    let mut reported = ReportedBuilds::new(facts, earlier, plan);
    let mut ended = Vec::new();
    for build in reported.possibly_ended(plan) {
        let outcome = outcomes::find(transaction, build).await?;
        ended.extend(outcome.and_then(|outcome| ended_builds::with_outcome(build, &outcome)));
    }

    let mut follow_up = reported.report(plan, &ended);
    let has_ended = |page: &&mut Page| page.message.builds.listed.iter().all(|build| !build.result.is_missing());
    let resolves = plan.resolved.iter_mut().filter(|page| page.kind == Kind::BuildMissing);
    for page in resolves.chain(follow_up.iter_mut().filter(has_ended)) {
        page.message.builds.still_missing = still_missing(transaction, facts, page).await?;
    }

    for page in reported.changed_pages() {
        pages::save_builds(transaction, page).await?;
    }
    Ok(follow_up.map(|page| page.message))
}

/// What is missing in the repositories of a page, and of the builds in its message.
async fn still_missing(
    transaction: &Transaction<'_>,
    facts: Facts<'_>,
    page: &Page,
) -> Result<Vec<MissingRef>, DatabaseError> {
    let mut repository_ids = Vec::from_iter(page.message.builds.listed.iter().map(|build| build.repository_id));
    repository_ids.extend(page.named.iter().filter_map(|named| subject_id(named.id())));

    let problems = facts.problems.iter().map(|open| &open.problem).filter(|problem| problem.kind == Kind::BuildMissing);
    let subjects = problems.map(|problem| &problem.subject).chain([&page.message.alert.subject]);
    let endpoint_ids = Vec::from_iter(subjects.filter_map(|subject| subject_id(subject)));
    outcomes::missing_refs(transaction, &endpoint_ids, &repository_ids).await
}
