//! Checks that no expected build is missing. An endpoint has one problem, whose members are the repositories.

use jiff::SignedDuration;
use surehook_core::model::alerts::problem::{Cause, Kind, Member, Problem};
use surehook_outbox::Database;
use surehook_outbox::internal::endpoints::{self, BuildDeadline, SendMode};
use surehook_store::builds::missing::{self, Misses};

use super::Finding;
use crate::AppError;
use crate::builds::missing_text::describe;
use crate::health::{contexts, rescues};
use crate::wording::count;

/// A description takes several queries, so only about this many members get one, and at least the newest of each endpoint.
const DESCRIBED_MAX: usize = 20;

pub(super) async fn check(database: &Database) -> Result<Vec<Finding>, AppError> {
    let deadlines = endpoints::build_deadlines(database).await?;
    if deadlines.is_empty() {
        return Ok(Vec::new());
    }
    let misses = missing::list(&database.session().await?, &deadlines).await?;
    let by_endpoint = Vec::from_iter(misses.chunk_by(|one, other| one.endpoint_id == other.endpoint_id));
    let mut findings = Vec::new();
    for misses in &by_endpoint {
        if let Some(deadline) = deadlines.iter().find(|deadline| deadline.endpoint_id == misses[0].endpoint_id) {
            let described = (DESCRIBED_MAX / by_endpoint.len()).max(1);
            findings.push(Finding::problem(problem(database, deadline, misses, described).await?));
        }
    }
    if findings.is_empty() {
        let endpoints = count(deadlines.len(), "endpoint", "endpoints");
        findings.push(Finding::ok("builds", format!("none missing at {endpoints} with a deadline")));
    }
    for deadline in deadlines.iter().filter(|deadline| deadline.send == SendMode::IfMissing) {
        if let Some(problem) = rescues::check(&database.session().await?, deadline.endpoint_id, &deadline.name).await? {
            findings.push(Finding::problem(problem));
        }
    }
    for deadline in &deadlines {
        if let Some(problem) = contexts::check(&database.session().await?, deadline, &deadlines).await? {
            findings.push(Finding::problem(problem));
        }
    }
    Ok(findings)
}

/// The first `described` of `misses` get a text with the likely causes.
async fn problem(
    database: &Database,
    deadline: &BuildDeadline,
    misses: &[Misses],
    described: usize,
) -> Result<Problem, AppError> {
    let mut members = Vec::new();
    for (position, group) in misses.iter().enumerate() {
        let (details, delivery_id) = if position < described {
            describe(database, deadline, &[group]).await?
        } else {
            let builds = count(group.builds, "missing build", "missing builds");
            (format!("endpoint {} has {builds} in {}", deadline.name, group.repository), None)
        };
        members.push(Member { details: Some(details), delivery_id, ..member(deadline, group) });
    }

    let details = match &mut members[..] {
        [only] => only.details.take().unwrap_or_default(),
        _ => describe(database, deadline, &Vec::from_iter(misses)).await?.0,
    };
    Ok(Problem::new(Kind::BuildMissing, deadline.endpoint_id, &deadline.name, details).with_members(members))
}

fn member(deadline: &BuildDeadline, group: &Misses) -> Member {
    let (cause, limit_s) = if group.has_started {
        (Cause::NoResult, deadline.result_within_s.unwrap_or(deadline.within_s))
    } else {
        (Cause::NoStatus, deadline.within_s)
    };
    let deadline_at = group.newest_delivered_at + SignedDuration::from_secs(limit_s.into());
    Member {
        cause,
        refs: group.ref_class.as_deref().and_then(|class| class.parse().ok()),
        failures: group.builds.unsigned_abs(),
        failed_at: Some(deadline_at).max(group.first_started_at),
        // A CI server that starts a build after a page has changed, so that build's hang is a new fault.
        worked_at: group.worked_at.max(group.first_started_at),
        ..Member::new(group.repository_id, &group.repository)
    }
}
