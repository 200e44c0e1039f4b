//! Predicts whether a backfill will send an event after a newer one of its lane. It stops at the first such event.

use jiff::Timestamp;

use super::fragments;
use super::scan::{Cursor, Scanner};
use crate::model::endpoint::Endpoint;
use crate::store::routing::Router;
use crate::store::{DatabaseError, Transaction};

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

/// The time of the newest event with a delivery in each of the lanes `$2`, if it is after `$3`.
const NEWEST: &str = "
    SELECT l.ordering_key, max(d.event_created_at) FROM outbox_lane_keys AS l JOIN outbox_deliveries AS d USING (lane_id)
     WHERE l.endpoint_id = $1 AND l.ordering_key = ANY ($2) AND d.created_at >= $3
     GROUP BY l.ordering_key HAVING max(d.event_created_at) > $3";

/// True if an event that satisfies `$key` is missing before the newest one of lane `n`.
macro_rules! has_late_event {
    ($key:literal) => {
        concat!(
            "(SELECT true FROM outbox_events AS e WHERE ",
            $key,
            " AND e.created_at >= $3::timestamptz AND e.created_at < n.newest_at AND ",
            fragments::wanted_and_missing!(),
            " LIMIT 1)"
        )
    };
}

/// Each of the two conditions has its own index.
const ANY_LATE: &str = concat!(
    "SELECT FROM unnest($4::text[], $5::timestamptz[]) AS n (ordering_key, newest_at) WHERE ",
    has_late_event!("e.aggregate_id = n.ordering_key AND e.ordering_key = e.aggregate_id"),
    " OR ",
    has_late_event!("e.ordering_key = n.ordering_key AND e.ordering_key <> e.aggregate_id"),
    " LIMIT 1"
);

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
    for row in transaction.query(NEWEST, &[&id, &keys, &since]).await? {
        delivered.push(row.try_get(0)?);
        newest.push(row.try_get(1)?);
    }
    let Some(scanner) = Scanner::of(transaction, id, Some(router)).await? else {
        let late = transaction.query_opt(ANY_LATE, &[&id, &endpoint.format, &since, &delivered, &newest]).await?;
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
