//! Predicts whether a backfill will send an event after a newer one of its lane. It stops at the first such event.

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};

use super::fragments::{IS_WANTED, LACKS_DELIVERY, WEBHOOKS};
use super::scan::{Cursor, Scanner};
use crate::model::endpoint::Endpoint;
use crate::store::publishing::routing::Router;

/// The most pages of events that are routed before a backfill starts.
const PAGES_MAX: usize = 10;

/// Whether a backfill sends events after newer ones of their lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LateEvents {
    /// It sends none.
    None,
    /// The endpoint has deliveries of newer events, but the older ones are too many to route now, or cannot be routed.
    Possible,
    /// It sends at least one.
    Certain,
}

/// Examines the events of these ordering keys from `since`.
pub(super) async fn predict(
    transaction: &Transaction<'_>,
    endpoint: &Endpoint,
    keys: &[String],
    since: Timestamp,
    router: &dyn Router,
) -> Result<LateEvents, DatabaseError> {
    let id = endpoint.endpoint_id;
    let mut delivered: Vec<String> = Vec::new();
    let mut newest: Vec<Timestamp> = Vec::new();
    // The time of the newest event with a delivery in each of the lanes `$2`, if it is after `$3`.
    statement!(
        READ_NEWEST_ENQUEUED = "
        SELECT l.ordering_key, max(d.event_created_at)
          FROM outbox_lane_keys AS l JOIN outbox_deliveries AS d USING (lane_id)
         WHERE l.endpoint_id = $1 AND l.ordering_key = ANY ($2) AND d.created_at >= $3
         GROUP BY l.ordering_key HAVING max(d.event_created_at) > $3"
    );
    for row in transaction.fetch_all(&READ_NEWEST_ENQUEUED, &[&id, &keys, &since]).await? {
        delivered.push(row.try_get(0)?);
        newest.push(row.try_get(1)?);
    }
    let Some(scanner) = Scanner::of(transaction, id, Some(router)).await? else {
        statement!(FIND_LATE_EVENT = include_str!("sql/late.sql"), IS_WANTED, WEBHOOKS, LACKS_DELIVERY);
        let late =
            transaction.fetch_optional(&FIND_LATE_EVENT, &[&id, &endpoint.format, &since, &delivered, &newest]).await?;
        return Ok(if late.is_some() { LateEvents::Certain } else { LateEvents::None });
    };
    let mut pages = 0..PAGES_MAX;
    for (key, newest_at) in delivered.iter().zip(newest) {
        let mut next = Some(Cursor::before(since));
        while let Some(after) = next.filter(|after| after.created_at < newest_at) {
            if pages.next().is_none() {
                return Ok(LateEvents::Possible);
            }
            let page = match scanner.page(transaction, key, after).await {
                Ok(page) => page,
                // A failure of the router must not prevent the job, which retries it.
                Err(error) if error.sqlstate().is_none() && !error.is_unavailable() => return Ok(LateEvents::Possible),
                Err(error) => return Err(error),
            };
            if page.events.iter().any(|event| event.cursor.created_at < newest_at && !event.missing.is_empty()) {
                return Ok(LateEvents::Certain);
            }
            next = page.events.last().filter(|_| !page.is_last).map(|event| event.cursor);
        }
    }
    Ok(LateEvents::None)
}
