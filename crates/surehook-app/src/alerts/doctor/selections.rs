//! Reports the endpoints that receive more than they have asked for, or less than before an upgrade.

use std::collections::BTreeSet;

use surehook_capture::routing::Routing;
use surehook_core::model::alerts::problem::{Kind, Member, Problem};
use surehook_outbox::store::endpoints::endpoint_lists::{self, EndpointBatch, EndpointColumns};
use surehook_outbox::store::endpoints::event_kinds;
use surehook_runtime::{Database, DatabaseError, admission};
use surehook_store::endpoints::routes;

use super::Finding;
use crate::AppError;
use crate::alerts::sql::diagnostics;
use crate::endpoints::kinds;
use crate::wording::list;

/// The most endpoints that one finding names.
const NAMES_MAX: usize = 50;

/// The subject of the alert that all endpoints with both kinds of events share.
const MIXED_KINDS_SUBJECT: &str = "event types";

/// The finding about the endpoints that get both pushes and an application's events, and name neither.
pub(super) async fn mixed_kinds(database: &Database) -> Result<Option<Finding>, AppError> {
    let session = database.session().await?;
    if !routes::has_repositories(&session).await? || !event_kinds::event_kinds(&session).await?.has_application_events {
        return Ok(None);
    }
    drop(session);

    let mut members = Vec::new();
    for batch in endpoint_lists::all_batches(database, false).await? {
        members.extend(admission::transient(with_both_kinds(database, &batch)).await?);
    }
    let names: Vec<String> = members.iter().map(|member| member.name.clone()).collect();
    let Some(first) = names.first() else { return Ok(None) };

    let details = format!("both pushes and your application's events go to {}", endpoints_text(&names));
    let problem = Problem::new(Kind::EventKindsMixed, MIXED_KINDS_SUBJECT, first, details).with_members(members);
    let advice = format!("Run surehook endpoint set NAME with {}.", kinds::choices());
    Ok(Some(Finding::problem(problem).with_advice(advice)))
}

/// The endpoints of a batch that have no event types, a glob that matches a repository, and an application's events in
/// their scopes.
async fn with_both_kinds(database: &Database, batch: &EndpointBatch) -> Result<Vec<Member>, DatabaseError> {
    let endpoints = batch.read(database, EndpointColumns::Subscription).await?;
    let globs: BTreeSet<&str> = endpoints.iter().flat_map(kinds::undecided_globs).collect();
    if globs.is_empty() {
        return Ok(Vec::new());
    }

    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let for_repositories = kinds::matching_repositories(&transaction, globs, &BTreeSet::new()).await?;
    let mut members = Vec::new();
    for endpoint in &endpoints {
        let gets_pushes = !kinds::undecided_globs(endpoint).is_disjoint(&for_repositories);
        if gets_pushes && event_kinds::kinds_in_scopes(&transaction, endpoint).await?.has_application_events {
            members.push(Member::new(endpoint.endpoint_id, &endpoint.name));
        }
    }
    transaction.rollback().await?;
    Ok(members)
}

/// No webhook that was asked for is lost, so this opens no alert.
pub(super) async fn lost_review_refs(database: &Database) -> Result<Option<Finding>, AppError> {
    let session = database.session().await?;
    let candidates = diagnostics::with_former_review_refs(&session).await?;
    if candidates.is_empty() {
        return Ok(None);
    }
    let refs = routes::review_refs_in_scope(&session, &Vec::from_iter(candidates.iter().map(|(id, _)| *id))).await?;

    let mut names = Vec::new();
    let mut example = None;
    for (id, name) in candidates {
        let Some(refs) = refs.get(&id) else { continue };
        let Routing { filter, error, .. } = admission::transient(Routing::load(&session, id)).await?;
        // A filter that includes refs, or excludes these, selects the same as before.
        if error.is_some() || filter.refs.has_inclusions() {
            continue;
        }
        if let Some(lost) = refs.iter().find(|name| filter.refs.check(name).is_ok()) {
            example = Some(lost);
            names.push(name);
        }
    }
    let Some(example) = example else { return Ok(None) };
    let found = format!(
        "since the upgrade, the refs of reviews, such as {example:?}, are no longer sent to {}",
        endpoints_text(&names)
    );
    let advice = "To confirm that only branches and tags are needed: surehook endpoint set NAME --branch '*' --tag '*'\n\
                  Only if it is safe to build an outsider's code: surehook endpoint set NAME --ref 'refs/*'";
    Ok(Some(Finding::warn("endpoint", found, advice)))
}

pub(super) fn endpoints_text(names: &[String]) -> String {
    let noun = if names.len() == 1 { "endpoint" } else { "endpoints" };
    format!("{noun} {}", list(names, NAMES_MAX))
}
