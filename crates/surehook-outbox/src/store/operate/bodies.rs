//! Reads stored bodies that may be large: within the memory of a request, in pages, or only their start.

use surehook_runtime::postgres::metered::refused;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, Session, admission, statement};
use uuid::Uuid;

use super::events::{Event, EventKey, find_by_key, payload_by_key, show_event};
use super::{DeadLetter, show_dead_letter};
use crate::model::delivery::Delivery;
use crate::model::routing;
use crate::store::lanes::body_keys::{BodyKey, length};
use crate::store::lanes::claim::{self, Range};

/// A page of payloads has at most this many events, and ends with the one that reaches [`PAGE_BYTES`].
const PAGE_EVENTS: usize = 64;
const PAGE_BYTES: i64 = 2 * 1024 * 1024;

/// Whether the `{PAYLOAD}` of an `{EVENT_TYPE}` is read to find its ref or subject. A forge's webhook can have 25 MiB,
/// but none that large is a push or an alert.
pub(super) const IS_INSPECTED: &str =
    "(octet_length({PAYLOAD}) <= 1048576 OR NOT starts_with({EVENT_TYPE}, 'surehook.relay.'))";

/// A delivery whose body may be cut.
#[derive(Debug)]
pub struct DeliveryExcerpt {
    /// The delivery.
    pub delivery: Delivery,
    /// The size of its whole body.
    pub body_bytes: usize,
}

/// Waits for memory and reads an event's payload, for display. It is empty if it was erased, and `None` if it has expired.
/// The caller must hold no connection.
pub async fn load_payload(database: &Database, event: &Event) -> Result<Option<Vec<u8>>, DatabaseError> {
    make_room(event.payload_bytes).await?;
    if let Some(payload) = payload_by_key(database, event.key()).await? {
        return Ok(Some(payload));
    }

    // A staged event has no key until its fan-out.
    let Some((found, payload)) = show_event(database, event.event_id).await? else { return Ok(None) };
    let is_same = found.aggregate_id == event.aggregate_id && found.aggregate_name == event.aggregate_name;
    Ok(is_same.then_some(payload))
}

/// Waits for memory and reads an event that is to be sent; `None` if it has expired or was erased. The caller must hold no
/// connection.
pub async fn load_event(database: &Database, key: EventKey) -> Result<Option<(Event, Vec<u8>)>, DatabaseError> {
    let Some(event) = find_by_key(database, key).await? else { return Ok(None) };
    make_room(event.payload_bytes).await?;
    Ok(payload_by_key(database, key).await?.map(|payload| (event, payload)))
}

/// Like [`load_payload`], for the body of a dead letter.
pub async fn load_letter_body(database: &Database, letter: &DeadLetter) -> Result<Option<Vec<u8>>, DatabaseError> {
    make_room(letter.body_bytes.unwrap_or(0)).await?;
    Ok(show_dead_letter(database, letter.delivery_id).await?.and_then(|(_, body)| body))
}

/// Reads the first delivery of a range, with at most `bytes_max` bytes of its body. `None` if either has expired.
pub async fn read_excerpt(
    session: &Session,
    range: Range,
    bytes_max: usize,
) -> Result<Option<DeliveryExcerpt>, DatabaseError> {
    let found = claim::read_anywhere(session, None, std::slice::from_ref(&range), 1).await?;
    let Some(mut delivery) = found.into_values().flatten().next() else { return Ok(None) };
    let key = BodyKey::new(&delivery, &range.format);
    let Some(body_bytes) = key.size(session).await? else { return Ok(None) };
    let Some(stored) = key.load(session, bytes_max).await? else { return Ok(None) };
    stored.fill(&mut delivery);
    Ok(Some(DeliveryExcerpt { delivery, body_bytes }))
}

/// Passes those of the events that still exist to `inspect`, in no particular order, and holds only a page of them at a
/// time. Omits the webhooks of forges that are larger than any push.
pub async fn inspect_payloads(
    database: &Database,
    event_ids: &[Uuid],
    mut inspect: impl FnMut(Uuid, routing::Event<'_>),
) -> Result<(), DatabaseError> {
    // Payloads beyond the first `$2` bytes are left to the next page.
    // `LIMIT 1` keeps the join one index lookup per event.
    statement!(
        READ_PAYLOADS = "
        SELECT e.event_id, e.event_type, e.aggregate_id, e.created_at,
               CASE WHEN sum(octet_length(e.payload)) OVER (ROWS UNBOUNDED PRECEDING)
                         - octet_length(e.payload) < $2::bigint
                    THEN e.payload END AS payload
          FROM unnest($1::uuid[]) AS id,
               LATERAL (SELECT event_id, event_type, aggregate_id, created_at, payload
                          FROM outbox_events WHERE event_id = id LIMIT 1) AS e
         WHERE {IS_INSPECTED}",
        IS_INSPECTED,
        PAYLOAD = "e.payload",
        EVENT_TYPE = "e.event_type"
    );
    for page in event_ids.chunks(PAGE_EVENTS) {
        let mut unread = page.to_vec();
        while !unread.is_empty() {
            let rows =
                admission::transient(fetch_planned(Plan::Indexed, database, &READ_PAYLOADS, &[&unread, &PAGE_BYTES]))
                    .await?;
            unread.clear();
            for row in &rows {
                let event_id = row.try_get("event_id")?;
                let Some(payload) = row.try_get("payload")? else {
                    unread.push(event_id);
                    continue;
                };
                let event_type = row.try_get("event_type")?;
                let aggregate_id = row.try_get("aggregate_id")?;
                inspect(event_id, routing::Event::new(event_type, aggregate_id, payload, row.try_get("created_at")?));
            }
        }
    }
    Ok(())
}

async fn make_room(body_bytes: i32) -> Result<(), DatabaseError> {
    admission::make_room(admission::cost(length(body_bytes), 0)).await.map_err(refused)
}
