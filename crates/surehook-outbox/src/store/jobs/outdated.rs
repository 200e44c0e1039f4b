//! Keeps a backfill from sending an event that is outdated by the `OutdatedRule`, which could roll a deployment back.
//!
//! The newest push of each ref and the outdated tags and events of pull requests are found once, and stored with the
//! job. A transaction applies them as a local setting, and `IS_WANTED` then rejects outdated events in every query.

use jiff::Timestamp;
use surehook_runtime::postgres::reader_plans::disable_jit;
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Transaction, fragment, statement};
use uuid::Uuid;

use super::fragments::{ENQUEUED_WEBHOOKS, EVENT_ORDER, IS_WANTED, PUSH_SUBJECT};
use crate::store::endpoints::scoped_events::IN_SCOPES;
use crate::store::operate::outdated::rule::{COUNTED_DELIVERY, Counted, OUTDATING_CHANGES, OutdatedRule, SubjectKind};
use crate::store::operate::outdated::tags::OUTDATED_TAGS;

/// How a backfill treats an outdated event of a ref or pull request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutdatedPushes {
    /// Leaves it out, and counts it as `outdated`.
    Skip,
    /// Sends it after the newer one.
    Send,
}

/// Returns the value for `outbox_jobs.newest_pushes`. Scans the events in the endpoint's scopes from `since`.
pub(super) async fn find_newest(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    since: Timestamp,
) -> Result<String, DatabaseError> {
    let rule = OutdatedRule::read(transaction).await?;
    disable_jit(transaction).await?;
    Ok(transaction.fetch_one(&find_newest_events(rule), &[&endpoint_id, &since]).await?.try_get(0)?)
}

statement! {
    fn find_newest_events(rule: OutdatedRule) = include_str!("sql/outdated_find_newest.sql"),
        PULL_REQUEST_EVENTS = if rule.covers(SubjectKind::PullRequest) { PULL_REQUEST_EVENTS } else { fragment!("") },
        OUTDATED_TAGS,
        PUSHES = TAGS_IN_SCOPES,
        IS_IN_QUESTION = "true",
        PUSH_SUBJECT,
        EVENT_ORDER,
        IN_SCOPES,
        RANGE = "e.created_at >= $2::timestamptz",
        IS_WANTED,
        COUNTED_DELIVERY,
        COUNTS_PENDING = Counted::All.counts_pending(),
        NEEDS_NO_BUILD = rule.needs_no_build();
    shapes = OutdatedRule::SHAPES.map(find_newest_events);
}

/// The pushes of tags among `{IN_SCOPES}`.
const TAGS_IN_SCOPES: &str = "
    SELECT e.event_id, e.aggregate_id, e.payload, e.created_at, e.position_in_call FROM {IN_SCOPES} AS e
     WHERE CASE WHEN e.event_type = 'RepositoryPushed' THEN starts_with(outbox_push_ref(e.payload), 'refs/tags/') END";

/// Adds the id of each outdated event of a pull request that endpoint `$1` has no delivery of. [`find_newest_events`]
/// replaces the other placeholders.
const PULL_REQUEST_EVENTS: Fragment = fragment!(
    "
    UNION ALL
    SELECT e.event_id::text, NULL::numeric FROM {IN_SCOPES} AS e
     WHERE starts_with(e.event_type, 'surehook.relay.')
       AND CASE WHEN {IS_WANTED} AND {ENQUEUED_WEBHOOKS} = '{}' THEN (
           SELECT true FROM (SELECT $1::uuid AS endpoint_id, e.event_id, e.created_at) AS own,
                            LATERAL ({OUTDATING_CHANGES}) AS outdating) END",
    ENQUEUED_WEBHOOKS,
    OUTDATING_CHANGES,
    EXAMINED_MAX = "ALL",
    LIMIT = "1"
);

/// Hides outdated events from the rest of the transaction. Returns whether there can be any.
pub(super) async fn hide(transaction: &Transaction<'_>, newest: Option<&str>) -> Result<bool, DatabaseError> {
    let Some(newest) = newest.filter(|newest| *newest != "{}") else { return Ok(false) };
    statement!(HIDE_OUTDATED = "SELECT FROM set_config('surehook.newest_pushes', $1, true)");
    transaction.run(&HIDE_OUTDATED, &[&newest]).await?;
    Ok(true)
}

/// Finds the newest pushes again, and returns them. Returns `None` for a job that sends outdated pushes.
pub(super) async fn refresh(transaction: &Transaction<'_>, job_id: Uuid) -> Result<Option<String>, DatabaseError> {
    statement!(
        FIND_SKIPPING_JOB =
            "SELECT endpoint_id, since FROM outbox_jobs WHERE job_id = $1 AND newest_pushes IS NOT NULL"
    );
    let Some(job) = transaction.fetch_optional(&FIND_SKIPPING_JOB, &[&job_id]).await? else { return Ok(None) };
    let newest = find_newest(transaction, job.try_get(0)?, job.try_get(1)?).await?;
    statement!(SAVE_NEWEST_PUSHES = "UPDATE outbox_jobs SET newest_pushes = $2::text::jsonb WHERE job_id = $1");
    transaction.run(&SAVE_NEWEST_PUSHES, &[&job_id, &newest]).await?;
    Ok(Some(newest))
}
