//! Keeps a backfill from sending a push after a newer one to the same ref, which could roll a deployment back.
//!
//! The newest push of each ref is found once and stored with the job. A transaction applies it as a local setting, and
//! `fragments::wanted!` then rejects older pushes in every query.

use jiff::Timestamp;
use uuid::Uuid;

use super::fragments;
use crate::store::{DatabaseError, Transaction, scoped_events};

/// How a backfill treats a push if the endpoint has a published or pending delivery of a newer push to the same ref.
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
    const NEWEST: &str = concat!(
        "SELECT coalesce(jsonb_object_agg(subject, newest), '{}')::text FROM (SELECT ",
        fragments::push_subject!(),
        " AS subject, max(",
        fragments::event_order!(),
        ") AS newest FROM ",
        scoped_events::in_scopes!("e.created_at >= $2::timestamptz"),
        " AS e WHERE e.event_type = 'RepositoryPushed' AND CASE WHEN ",
        fragments::wanted!(),
        " THEN (SELECT true FROM outbox_status AS s
                 WHERE s.event_id = e.event_id AND s.created_at >= e.created_at AND s.endpoint_id = $1::uuid
                   AND s.status IN ('published', 'pending') LIMIT 1) END
           GROUP BY 1) AS refs WHERE subject IS NOT NULL"
    );
    fragments::disable_jit(transaction).await?;
    Ok(transaction.query_one(NEWEST, &[&endpoint_id, &since]).await?.try_get(0)?)
}

/// Hides outdated pushes from the rest of the transaction. Returns whether there can be any.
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
