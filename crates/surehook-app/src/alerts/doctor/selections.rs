//! Reports the endpoints that receive more than they have asked for, or less than before an upgrade. Neither delays or
//! loses a webhook that was asked for, so they open no alert.

use surehook_capture::routing::Routing;
use surehook_outbox::store::endpoints::endpoint_lists::{self, EndpointColumns};
use surehook_runtime::{Database, admission};
use surehook_store::endpoints::routes;

use super::Finding;
use crate::AppError;
use crate::alerts::sql::diagnostics;
use crate::endpoints::kinds;
use crate::wording::list;

/// The most endpoints that one finding names.
const NAMES_MAX: usize = 50;

pub(super) async fn check(database: &Database) -> Result<Vec<Finding>, AppError> {
    let findings = [mixed_kinds(database).await?, lost_review_refs(database).await?];
    Ok(findings.into_iter().flatten().collect())
}

async fn mixed_kinds(database: &Database) -> Result<Option<Finding>, AppError> {
    if !kinds::has_both(&database.session().await?).await? {
        return Ok(None);
    }
    let mut names = Vec::new();
    for batch in endpoint_lists::all_batches(database, false).await? {
        let all = admission::transient(batch.read(database, EndpointColumns::Subscription)).await?;
        names.extend(all.into_iter().filter(kinds::is_undecided).map(|endpoint| endpoint.name));
    }
    if names.is_empty() {
        return Ok(None);
    }
    let found =
        format!("every repository's pushes and every event of your application go to {}", endpoints_text(&names));
    let advice = format!("Run surehook endpoint set NAME with {}.", kinds::choices());
    Ok(Some(Finding::fail("endpoint", found, advice)))
}

async fn lost_review_refs(database: &Database) -> Result<Option<Finding>, AppError> {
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
