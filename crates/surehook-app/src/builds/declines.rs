//! Recognizes the responses by which a CI server says that it builds nothing for a webhook.

use surehook_core::model::builds::{SkipRequest, Update, UpdateKind};
use surehook_outbox::store::operate;
use surehook_runtime::{Database, DatabaseError};

use super::sql::demands;
use crate::deliveries::sql::feed::RecordedAttempt;
use crate::deliveries::sql::webhooks;

/// Woodpecker's response if a pipeline's conditions, a skip marker or a missing pipeline file leave nothing to build.
const WOODPECKER_HEADER: &str = "pipeline-filtered: true";
/// Buildbot's response to a push that lists no commits, but also to a webhook that it does not understand.
const BUILDBOT_BODY: &str = "no change found";

/// `attempt` has delivered one of the update's webhooks.
pub(super) async fn is_declined(
    database: &Database,
    attempt: &RecordedAttempt,
    update: &Update,
) -> Result<bool, DatabaseError> {
    // The CI server would have built the earlier push.
    if update.skip == SkipRequest::LastPush {
        return Ok(false);
    }

    // Woodpecker declines a tag in its response to `create`.
    let webhooks = webhooks::list(database, attempt.endpoint_id, attempt.event_id).await?;
    let mut headers = webhooks.iter().flat_map(|webhook| webhook.response_headers.lines());
    if headers.any(|line| line.eq_ignore_ascii_case(WOODPECKER_HEADER)) {
        return Ok(true);
    }

    let lists_no_commits = match update.kind {
        UpdateKind::Tag => false,
        // A new branch without commits takes the result of its commit instead.
        UpdateKind::NoCommits => update.is_forced,
        UpdateKind::Advance | UpdateKind::Reset => {
            demands::lists_no_commits(database, &update.target, attempt.endpoint_id).await?
        }
    };
    if !lists_no_commits {
        return Ok(false);
    }

    let response = operate::attempts(database, attempt.delivery_id).await?.pop().and_then(|last| last.response_body);
    Ok(response.as_deref() == Some(BUILDBOT_BODY))
}
