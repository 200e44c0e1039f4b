//! Keeps the heads that a check has found, and reads them again until they are built, superseded or dismissed.
//!
//! A head that was too recent to tell is read at its deadline, and then alerts like any missing build. An older one is
//! only listed. Neither has an event or a delivery, so nothing exists that could be rescued or redelivered.

use std::time::Instant;

use surehook_core::model::builds::sample::{HeadFacts, SampleFindings, UnbuiltHead};
use surehook_core::model::builds::{BuildPolicy, Ending, ExpectationState};
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::store::endpoints::{EndpointError, endpoint_rows};
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::selection::Selection;
use super::{CheckExtent, CheckRun, sampler};
use crate::builds::reader::{DatabaseClock, READ_TIME_MAX, ReadError};
use crate::builds::sql::precedents;
use crate::builds::sql::samples::{self, SampledRepository};
use crate::builds::sql::unbuilt_heads::{self, DueHead, FoundHead, HeadChange};
use crate::builds::statuses::plain;

/// Stores the findings of a check. Returns the number of the endpoint's heads that wait for their deadline.
pub(super) async fn keep(
    run: &CheckRun<'_>,
    selection: &Selection,
    findings: &SampleFindings,
) -> Result<i64, DatabaseError> {
    for head in findings.too_recent.iter().chain(&findings.unbuilt).chain(&findings.unfinished) {
        let mut repositories = selection.active.iter().chain(&selection.possibly_dormant);
        let Some(repository) = repositories.find(|repository| repository.name == head.repository) else { continue };

        // If the endpoint's glob matches nothing, the report assumes a better one.
        if run.glob.matches(&head.facts.usual_context) {
            unbuilt_heads::keep(run.database, &found_head(run, repository, head)).await?;
        }
    }
    unbuilt_heads::count_expected(run.database, run.policy.endpoint_id).await
}

/// Reads the heads that are due in a storage's repositories.
pub(in crate::builds) async fn read_due(
    database: &Database,
    storage_id: Uuid,
    policies: &[BuildPolicy],
    started: Instant,
) -> Result<(), DatabaseError> {
    for due in unbuilt_heads::due(database, storage_id, policies).await? {
        let Some(policy) = BuildPolicy::find(policies, due.head.found.endpoint_id) else {
            continue;
        };
        unbuilt_heads::start_read(database, &due.head).await?;

        match Box::pin(read(database, policy, &due, DatabaseClock { as_of: due.as_of, started })).await {
            Ok(Some(change)) => unbuilt_heads::save(database, &due.head, &change).await?,
            // No head becomes missing unread. The listings and polls report a forge that fails.
            Ok(None) | Err(ReadError::Forge(_)) => {}
            Err(ReadError::Database(error)) => return Err(error),
        }
        if started.elapsed() >= READ_TIME_MAX {
            break;
        }
    }
    Ok(())
}

fn found_head(run: &CheckRun<'_>, repository: &SampledRepository, head: &UnbuiltHead) -> FoundHead {
    let (commit, title) = match &head.unbuilt_ancestor {
        Some(ancestor) => (&ancestor.commit, &ancestor.title),
        None => (&head.commit, &head.title),
    };
    let recent_due_at = head.due_at.filter(|due_at| *due_at > run.clock.as_of);
    let is_pending = head.due_at.is_none();
    FoundHead {
        endpoint_id: run.policy.endpoint_id,
        repository_id: repository.repository_id,
        pull_request: head.pull_request,
        ref_name: head.ref_name.clone(),
        head_sha: head.commit.clone(),
        commit_sha: commit.clone(),
        title: title.clone(),
        url: head.url.as_ref().map(|url| url.replace(&head.commit, commit)),
        facts: HeadFacts { author: plain(&head.facts.author), ..head.facts.clone() },
        pushed_at: recent_due_at.map(|due_at| due_at - run.within).or(head.changed_at).unwrap_or(run.clock.as_of),
        may_alert: recent_due_at.is_some(),
        started_at: head.last_build_at.filter(|_| is_pending),
    }
}

/// `None` if nothing is known now.
async fn read(
    database: &Database,
    policy: &BuildPolicy,
    due: &DueHead,
    clock: DatabaseClock,
) -> Result<Option<HeadChange>, ReadError> {
    let found = &due.head.found;
    if due.is_superseded {
        return Ok(Some(HeadChange::Superseded));
    }
    if due.is_unfollowed {
        return Ok(Some(HeadChange::Ended(Ending::Unfollowed)));
    }

    let endpoint = match endpoint_rows::find_by_id(&database.session().await?, found.endpoint_id).await {
        Ok(endpoint) if !due.is_stopped => endpoint,
        Err(EndpointError::Database(error)) => return Err(error.into()),
        Ok(_) | Err(_) => return Ok(None),
    };
    let (mut in_scope, _) = samples::repositories(database, &endpoint, Some(found.repository_id), 1).await?;
    let Some(repository) = in_scope.pop() else { return Ok(Some(HeadChange::Ended(Ending::OutOfScope))) };

    let mut run = CheckRun::new(database, policy, CheckExtent::Brief, clock).await?;
    if repository.is_archived || !run.glob.matches(&found.facts.usual_context) {
        return Ok(Some(HeadChange::Superseded));
    }
    // A complete check may have used all but the reserve, and that must not delay an alert.
    run.keeps_reserve = !found.may_alert;

    let mut change = Box::pin(sampler::read_again(&run, &repository, &due.head)).await?;
    if let Some(HeadChange::Judged { may_alert, status, .. }) = &mut change
        && due.head.state == ExpectationState::Expected
    {
        if status.is_none() && run.policy.chooses_contexts() && sampler::is_filtered(&run, &repository, found).await? {
            return Ok(Some(HeadChange::Ended(Ending::ExcludedByPaths)));
        }
        *may_alert &= !has_own_event(database, &endpoint, found).await?;
    }
    Ok(change)
}

/// Whether the head was recorded while the endpoint existed. Its deadline then starts with its delivery, which may be
/// waiting for the CI server, and has its own alerts.
async fn has_own_event(database: &Database, endpoint: &Endpoint, found: &FoundHead) -> Result<bool, DatabaseError> {
    let updates = precedents::updates_naming(database, found.repository_id, &[&found.head_sha]).await?;
    let mut pushes = updates.iter().map(|update| &update.target);
    Ok(pushes.any(|push| push.ref_name == found.ref_name && push.pushed_at >= endpoint.created_at))
}
