//! Keeps a backfill from sending an event that is outdated by the `OutdatedRule`, which could roll a deployment back.
//!
//! The newest push of each ref and the outdated events of pull requests are found once, and stored with the job. A
//! transaction applies them as a local setting, and `fragments::wanted!` then rejects outdated events in every query.

use jiff::Timestamp;
use uuid::Uuid;

use super::fragments;
use crate::store::operate::outdated::rule::{Counted, OutdatedRule, SubjectKind};
use crate::store::{DatabaseError, Transaction, scoped_events};

const EVENTS: &str = scoped_events::in_scopes!("e.created_at >= $2::timestamptz");
const IS_WANTED: &str = fragments::wanted!();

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
    let mut entries = vec![newest_pushes(rule)];
    if rule.covers(SubjectKind::PullRequest) {
        entries.push(outdated_pull_request_events(rule));
    }
    let sql = format!(
        "SELECT coalesce(jsonb_object_agg(key, value), '{{}}')::text FROM ({}) AS entry (key, value) WHERE key IS NOT NULL",
        entries.join(" UNION ALL ")
    );
    fragments::disable_jit(transaction).await?;
    Ok(transaction.query_one(&sql, &[&endpoint_id, &since]).await?.try_get(0)?)
}

/// A query for each ref, and the order of its newest push that outdates the others.
fn newest_pushes(rule: OutdatedRule) -> String {
    let subject = fragments::push_subject!();
    let order = fragments::event_order!();
    let delivery = rule.counted_delivery(Counted::All);
    format!(
        "SELECT {subject}, max({order}) FROM {EVENTS} AS e
          WHERE e.event_type = 'RepositoryPushed' AND CASE WHEN {IS_WANTED} THEN (
                SELECT true FROM (SELECT $1::uuid AS endpoint_id) AS own,
                                 (SELECT e.event_id, e.created_at AS queued_since) AS newer,
                                 LATERAL ({delivery}) AS counted) END
          GROUP BY 1"
    )
}

/// A query for the id of each outdated event of a pull request that the endpoint has no delivery of.
fn outdated_pull_request_events(rule: OutdatedRule) -> String {
    let enqueued = fragments::enqueued_webhooks!();
    let outdating = rule.outdating_deliveries(SubjectKind::PullRequest, Counted::All, None, 1);
    format!(
        "SELECT e.event_id::text, NULL::numeric FROM {EVENTS} AS e
          WHERE starts_with(e.event_type, 'surehook.relay.') AND CASE WHEN {IS_WANTED} AND {enqueued} = '{{}}' THEN (
                SELECT true FROM (SELECT $1::uuid AS endpoint_id, e.event_id, e.created_at) AS own,
                                 LATERAL ({outdating}) AS outdating) END"
    )
}

/// Hides outdated events from the rest of the transaction. Returns whether there can be any.
pub(super) async fn hide(transaction: &Transaction<'_>, newest: Option<&str>) -> Result<bool, DatabaseError> {
    let Some(newest) = newest.filter(|newest| *newest != "{}") else { return Ok(false) };
    transaction.execute("SELECT FROM set_config('surehook.newest_pushes', $1, true)", &[&newest]).await?;
    Ok(true)
}

/// Finds the newest pushes again, and returns them. Returns `None` for a job that sends outdated pushes.
pub(super) async fn refresh(transaction: &Transaction<'_>, job_id: Uuid) -> Result<Option<String>, DatabaseError> {
    let sql = "SELECT endpoint_id, since FROM outbox_jobs WHERE job_id = $1 AND newest_pushes IS NOT NULL";
    let Some(job) = transaction.query_opt(sql, &[&job_id]).await? else { return Ok(None) };
    let newest = find_newest(transaction, job.try_get(0)?, job.try_get(1)?).await?;
    let sql = "UPDATE outbox_jobs SET newest_pushes = $2::text::jsonb WHERE job_id = $1";
    transaction.execute(sql, &[&job_id, &newest]).await?;
    Ok(Some(newest))
}
