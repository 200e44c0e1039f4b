//! Reads who else has or awaits some events, and erases the payloads that the purge may erase.

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use crate::store::column;
use crate::store::endpoints::purge_conditions::IS_PURGED;

/// The row belongs to one of the events `$1` at the times `$2`. An application can use an id twice. The two lists find
/// the rows, and the pairs spare an event that has the id of one and the time of another.
pub(super) const IS_CHOSEN: &str = "
    event_id = ANY ($1::uuid[]) AND {CREATED_AT} = ANY ($2::timestamptz[])
    AND ((event_id, {CREATED_AT}) IN (SELECT id, at FROM unnest($1::uuid[], $2::timestamptz[]) AS u (id, at))) IS TRUE";

/// What a purge erases.
#[derive(Clone, Copy, Debug)]
pub(super) enum PurgeSubject {
    Endpoint(Uuid),
    Owner,
}

#[derive(Debug, Default)]
pub(super) struct PayloadCounts {
    pub(super) erased: i64,
    /// Kept, because another owner has the event.
    pub(super) shared: i64,
    /// Kept, because another endpoint waits for the event.
    pub(super) needed: i64,
    /// The name of one such endpoint.
    pub(super) awaited_by: Option<String>,
}

/// The interests of others in an event.
struct EventUse {
    is_sent_to_another_owner: bool,
    is_of_another_owner: bool,
    awaited_by: Option<String>,
}

/// Erases the payloads that nobody else needs. `events` have the columns `event_id` and `event_created_at`.
pub(super) async fn erase(
    transaction: &Transaction<'_>,
    subject: PurgeSubject,
    events: &[Row],
) -> Result<PayloadCounts, DatabaseError> {
    let mut counts = PayloadCounts::default();
    if events.is_empty() {
        return Ok(counts);
    }
    let endpoint_id = match subject {
        PurgeSubject::Endpoint(endpoint_id) => Some(endpoint_id),
        PurgeSubject::Owner => None,
    };
    let (ids, times) = keys(events);
    let mut erasable = Vec::new();
    statement!(READ_USES = include_str!("sql/payloads_read_uses.sql"), IS_PURGED);
    for row in transaction.fetch_all(&READ_USES, &[&endpoint_id, &ids, &times]).await? {
        let event = read_row!(row => EventUse { is_sent_to_another_owner, is_of_another_owner, awaited_by });
        // An owner's events are erased whoever else has received them.
        let is_shared = endpoint_id.is_some() && (event.is_sent_to_another_owner || event.is_of_another_owner);
        if is_shared {
            counts.shared += 1;
        } else if event.awaited_by.is_some() {
            counts.needed += 1;
            counts.awaited_by = event.awaited_by;
        } else {
            erasable.push(row);
        }
    }

    let (ids, times) = keys(&erasable);
    statement!(
        ERASE_PAYLOADS = "
        WITH renderings AS (DELETE FROM outbox_bodies WHERE {IS_CHOSEN})
        UPDATE outbox_events SET payload = '', routes = NULL, is_erased = true WHERE {IS_CHOSEN}",
        IS_CHOSEN,
        CREATED_AT = "created_at"
    );
    counts.erased = transaction.run(&ERASE_PAYLOADS, &[&ids, &times]).await?.cast_signed();
    match subject {
        PurgeSubject::Endpoint(endpoint_id) => {
            // Erases the events' copies in the settled dead letters of the other endpoints of the owner of `$3`.
            statement!(
                ERASE_SIBLING_LETTERS = "
                UPDATE outbox_dlq AS q SET body = NULL, headers = '{}', is_erased = true
                  FROM endpoints AS p
                 WHERE p.owner = (SELECT owner FROM endpoints WHERE endpoint_id = $3) AND p.endpoint_id <> $3
                   AND q.endpoint_id = p.endpoint_id AND {IS_CHOSEN} AND NOT q.is_erased
                   AND (p.state = 'removed' OR q.state NOT IN ('dead', 'replaying'))",
                IS_CHOSEN,
                CREATED_AT = "event_created_at"
            );
            transaction.run(&ERASE_SIBLING_LETTERS, &[&ids, &times, &endpoint_id]).await?;
        }
        // A response can quote the payload. Those of other owners are their own data.
        PurgeSubject::Owner => {
            // The events' deliveries to endpoints without an owner.
            statement!(
                LIST_OPERATOR_DELIVERIES = "
                SELECT d.lane_id, d.seq FROM outbox_deliveries AS d
                 WHERE {IS_CHOSEN}
                   AND (SELECT p.owner IS NULL FROM outbox_lanes AS l JOIN endpoints AS p USING (endpoint_id)
                         WHERE l.lane_id = d.lane_id LIMIT 1)",
                IS_CHOSEN,
                CREATED_AT = "event_created_at"
            );
            let deliveries = transaction.fetch_all(&LIST_OPERATOR_DELIVERIES, &[&ids, &times]).await?;
            erase_responses(transaction, &deliveries).await?;
        }
    }
    Ok(counts)
}

/// Erases the responses and errors of deliveries, which have the columns `lane_id` and `seq`.
pub(super) async fn erase_responses(transaction: &Transaction<'_>, deliveries: &[Row]) -> Result<(), DatabaseError> {
    let [lane_ids, seqs] = ["lane_id", "seq"].map(|name| column(deliveries, |row| row.get::<_, i64>(name)));
    // An error can quote the URL or the response. It is replaced and not removed, because NULL means success.
    statement!(
        ERASE_RESPONSES = "
        UPDATE outbox_attempts AS a
           SET response_body = NULL, response_headers = NULL, error = CASE WHEN a.error IS NOT NULL THEN 'erased' END
          FROM unnest($1::bigint[], $2::bigint[]) AS page (lane_id, seq)
         WHERE a.lane_id = page.lane_id AND a.seq = page.seq"
    );
    transaction.run(&ERASE_RESPONSES, &[&lane_ids, &seqs]).await.map(drop)
}

/// The columns `event_id` and `event_created_at`.
pub(super) fn keys(events: &[Row]) -> (Vec<Uuid>, Vec<Timestamp>) {
    (column(events, |event| event.get("event_id")), column(events, |event| event.get("event_created_at")))
}
