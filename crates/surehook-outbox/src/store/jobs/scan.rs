//! Scans the stored events of one ordering key and asks a router which webhooks a routed endpoint still lacks.

use bytes::Bytes;
use jiff::Timestamp;
use surehook_runtime::memory::{Reservation, Share};
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, admission, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::fragments::{ENQUEUED_WEBHOOKS, IS_WANTED};
use crate::model::routing::{Decision, Event, Subscription, Webhook};
use crate::store::lanes::body_keys::length;
use crate::store::publishing::routing;
use crate::store::publishing::routing::Router;

/// The most events per page. It bounds the time for which a lane stays locked.
const PAGE_EVENTS: usize = 50;
/// A page also ends with the event at which payloads and renderings reach this size.
const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// A larger payload has a page of its own, and is read within the memory budget.
const PAYLOAD_BYTES_MAX: i32 = 2 * 1024 * 1024;
/// The row, and the router's copy.
const COPIES: usize = 2;

/// A position in the order of events. Filtered events leave no delivery behind, so a time alone cannot mark progress.
#[derive(Clone, Copy)]
pub(super) struct Cursor {
    pub(super) created_at: Timestamp,
    pub(super) position: i32,
    pub(super) event_id: Uuid,
}

impl Cursor {
    /// The position before every event of this time.
    pub(super) fn before(created_at: Timestamp) -> Self {
        Self { created_at, position: -1, event_id: Uuid::nil() }
    }
}

/// An event whose scope and type match the endpoint.
pub(super) struct Scanned {
    pub(super) cursor: Cursor,
    pub(super) event_type: String,
    pub(super) aggregate_id: String,
    /// The webhooks that have no delivery yet.
    pub(super) missing: Vec<MissingWebhook>,
    /// The router skipped the event, and the endpoint has no delivery of it.
    pub(super) is_filtered: bool,
}

/// A webhook that has no delivery yet.
pub(super) struct MissingWebhook {
    pub(super) webhook: Webhook,
    /// The body is the event's payload, so `webhook` holds no copy of it.
    pub(super) sends_payload: bool,
}

/// Consecutive events of one ordering key.
pub(super) struct Page {
    pub(super) events: Vec<Scanned>,
    pub(super) is_last: bool,
}

/// A routed endpoint and its router.
pub(super) struct Scanner<'a> {
    router: &'a dyn Router,
    pub(super) subscription: Subscription,
}

impl<'a> Scanner<'a> {
    /// Returns `None` for an endpoint that is not routed, and fails for one that is routed if there is no router.
    pub(super) async fn of(
        transaction: &Transaction<'_>,
        endpoint_id: Uuid,
        router: Option<&'a dyn Router>,
    ) -> Result<Option<Self>, DatabaseError> {
        let subscription = routing::subscription(transaction, endpoint_id).await?;
        match (&subscription.routing, router) {
            (None, _) => Ok(None),
            (Some(_), Some(router)) => Ok(Some(Self { router, subscription })),
            (Some(_), None) => {
                Err(DatabaseError::Unsuitable("the endpoint needs a router, and this process has none".into()))
            }
        }
    }

    /// Routes the events after `after`. Only the last page can be empty.
    pub(super) async fn page(
        &self,
        transaction: &Transaction<'_>,
        ordering_key: &str,
        after: Cursor,
    ) -> Result<Page, DatabaseError> {
        let (rows, _memory) = admission::exempt(self.read(transaction, ordering_key, after)).await?;
        let events = rows.iter().map_while(|row| read_event(row).transpose()).collect::<Result<Vec<_>, _>>()?;
        let subscriptions = std::slice::from_ref(&self.subscription);
        let decisions =
            admission::transient(self.router.route(transaction, &events, subscriptions, PAGE_BYTES)).await?;
        if decisions.is_empty() != rows.is_empty() || decisions.iter().any(|decisions| decisions.len() != 1) {
            return Err(DatabaseError::Unsuitable("the router did not return one decision per event".into()));
        }
        let scanned =
            rows.iter().zip(decisions.into_iter().flatten()).map(|(row, decision)| read_scanned(row, decision));
        let events = scanned.collect::<Result<Vec<_>, _>>()?;
        Ok(Page { is_last: rows.len() < PAGE_EVENTS && events.len() == rows.len(), events })
    }

    /// Reads the rows of a page. At least the first has its payload.
    async fn read(
        &self,
        transaction: &Transaction<'_>,
        ordering_key: &str,
        after: Cursor,
    ) -> Result<(Vec<Row>, Reservation), DatabaseError> {
        statement!(READ_PAGE = include_str!("sql/scan_page.sql"), ENQUEUED_WEBHOOKS, IS_WANTED);
        let endpoint_id = self.subscription.endpoint_id;
        let Cursor { created_at, position, event_id } = after;
        let limit = PAGE_EVENTS as i64;
        let page: Params<'_> = &[&endpoint_id, &ordering_key, &created_at, &position, &event_id, &limit];
        let bytes = PAGE_BYTES as i64;
        let rows = transaction.fetch_all(&READ_PAGE, &[page, &[&bytes, &PAYLOAD_BYTES_MAX]].concat()).await?;
        let first_bytes: i32 = rows.first().map_or(Ok(0), |row| row.try_get("payload_bytes"))?;
        if first_bytes <= PAYLOAD_BYTES_MAX {
            return Ok((rows, Reservation::default()));
        }
        drop(rows);
        let memory = Share::Routing.reserve(length(first_bytes).saturating_mul(COPIES)).await;
        let rows = transaction.fetch_all(&READ_PAGE, &[page, &[&1_i64, &i32::MAX]].concat()).await?;
        Ok((rows, memory))
    }
}

/// Returns `None` if the payload was not fetched.
fn read_event(row: &Row) -> Result<Option<Event<'_>>, DatabaseError> {
    let Some(payload) = row.try_get::<_, Option<&[u8]>>("payload")? else { return Ok(None) };
    Ok(Some(read_row!(row => Event { event_type, aggregate_id, created_at; payload })))
}

fn read_scanned(row: &Row, decision: Decision) -> Result<Scanned, DatabaseError> {
    let enqueued: Vec<String> = row.try_get("enqueued")?;
    let payload: &[u8] = row.try_get("payload")?;
    let webhooks = match decision {
        Decision::Send(webhooks) => webhooks,
        Decision::Skip(_) => Vec::new(),
    };
    let mut missing = Vec::new();
    for mut webhook in webhooks.into_iter().filter(|webhook| !enqueued.contains(&webhook.name)) {
        let sends_payload = webhook.body[..] == *payload;
        if sends_payload {
            webhook.body = Bytes::new();
        }
        missing.push(MissingWebhook { webhook, sends_payload });
    }
    let cursor = read_row!(row => Cursor { created_at, event_id; position: row.try_get("position_in_call")? });
    let is_filtered = missing.is_empty() && enqueued.is_empty();
    Ok(read_row!(row => Scanned { event_type, aggregate_id; cursor, is_filtered, missing }))
}
