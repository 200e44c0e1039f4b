//! Reads who else has or awaits some events, and erases the payloads that the purge may erase.

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use super::conditions::IS_PURGED;
use crate::store::{DatabaseError, Transaction, column, read_row};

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

/// The name of an endpoint that waits for event `e` without a delivery: in a held lane, for a running backfill, or while
/// it is disabled, after which a backfill recovers the event.
const AWAITS_DELIVERY: &str = "
    SELECT p.name FROM outbox_scoped_endpoints(e.aggregate_id, e.aggregate_name) AS s
      JOIN endpoints AS p ON p.endpoint_id = s.endpoint_id
     WHERE outbox_subscribes_to(p.event_types, p.format, e.event_type)
       AND (e.event_type <> 'RepositoryPushed' OR NOT outbox_scope_omits_pushes(p.endpoint_id))
       AND p.endpoint_id <> ALL (coalesce(sent.endpoint_ids, '{}'))
       AND (p.disabled_at IS NOT NULL AND p.created_at <= e.created_at
            OR EXISTS (SELECT FROM outbox_jobs AS j
                        WHERE j.endpoint_id = p.endpoint_id AND j.kind = 'backfill' AND j.state = 'running'
                          AND j.since <= e.created_at)
            OR EXISTS (SELECT FROM outbox_lane_keys AS k JOIN outbox_lanes AS l USING (lane_id)
                        WHERE k.endpoint_id = p.endpoint_id AND k.ordering_key = e.ordering_key
                          AND l.held_since IS NOT NULL))
     LIMIT 1";

/// Whether delivery `d`, in lane `l` of endpoint `p`, is pending or can be replayed.
const IS_UNDELIVERED: &str = "p.state <> 'removed' AND (
    d.seq > l.done_seq
    OR (SELECT q.state IN ('dead', 'replaying') FROM outbox_dlq AS q WHERE q.delivery_id = d.delivery_id))";

/// Erases the events `$1` at the times `$2`, with their renderings.
const ERASE_PAYLOADS: &str = "
    WITH renderings AS (
        DELETE FROM outbox_bodies WHERE event_id = ANY ($1::uuid[]) AND created_at = ANY ($2::timestamptz[])
    )
    UPDATE outbox_events SET payload = '', routes = NULL, is_erased = true
     WHERE event_id = ANY ($1) AND created_at = ANY ($2)";

/// Erases the copies of the events `$2` in the settled dead letters of the other endpoints of the owner of `$1`.
const ERASE_SIBLING_LETTERS: &str = "
    UPDATE outbox_dlq AS q SET body = NULL, headers = '{}', is_erased = true
      FROM endpoints AS p
     WHERE p.owner = (SELECT owner FROM endpoints WHERE endpoint_id = $1) AND p.endpoint_id <> $1
       AND q.endpoint_id = p.endpoint_id AND q.event_id = ANY ($2) AND NOT q.is_erased
       AND (p.state = 'removed' OR q.state NOT IN ('dead', 'replaying'))";

/// The deliveries of the events `$1` to endpoints without an owner.
const OPERATOR_DELIVERIES: &str = "
    SELECT d.lane_id, d.seq FROM outbox_deliveries AS d
     WHERE d.event_id = ANY ($1)
       AND (SELECT p.owner IS NULL FROM outbox_lanes AS l JOIN endpoints AS p USING (endpoint_id)
             WHERE l.lane_id = d.lane_id LIMIT 1)";

/// An error can quote the URL or the response. It is replaced and not removed, because NULL means success.
const ERASE_RESPONSES: &str = "
    UPDATE outbox_attempts AS a
       SET response_body = NULL, response_headers = NULL, error = CASE WHEN a.error IS NOT NULL THEN 'erased' END
      FROM unnest($1::bigint[], $2::bigint[]) AS page (lane_id, seq)
     WHERE a.lane_id = page.lane_id AND a.seq = page.seq";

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
    for row in transaction.query(&uses_query(), &[&endpoint_id, &ids, &times]).await? {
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
    counts.erased = transaction.execute(ERASE_PAYLOADS, &[&ids, &times]).await?.cast_signed();
    match subject {
        PurgeSubject::Endpoint(endpoint_id) => {
            transaction.execute(ERASE_SIBLING_LETTERS, &[&endpoint_id, &ids]).await?;
        }
        // A response can quote the payload. Those of other owners are their own data.
        PurgeSubject::Owner => {
            let deliveries = transaction.query(OPERATOR_DELIVERIES, &[&ids]).await?;
            erase_responses(transaction, &deliveries).await?;
        }
    }
    Ok(counts)
}

/// Erases the responses and errors of deliveries, which have the columns `lane_id` and `seq`.
pub(super) async fn erase_responses(transaction: &Transaction<'_>, deliveries: &[Row]) -> Result<(), DatabaseError> {
    let [lane_ids, seqs] = ["lane_id", "seq"].map(|name| column(deliveries, |row| row.get::<_, i64>(name)));
    transaction.execute(ERASE_RESPONSES, &[&lane_ids, &seqs]).await.map(drop)
}

/// The columns `event_id` and `event_created_at`.
pub(super) fn keys(events: &[Row]) -> (Vec<Uuid>, Vec<Timestamp>) {
    (column(events, |event| event.get("event_id")), column(events, |event| event.get("event_created_at")))
}

/// Reads the [`EventUse`] of the events `$2` at the times `$3`, for the purge of endpoint `$1`.
///
/// An endpoint without an owner is an owner of its own. One that is purged keeps nothing, so that the last of several
/// owners erases what they shared.
fn uses_query() -> String {
    let own_owner = "(SELECT owner FROM endpoints WHERE endpoint_id = $1)";
    format!(
        "SELECT e.event_id, e.created_at AS event_created_at,
                coalesce(sent.has_other_owner, false) AS is_sent_to_another_owner,
                EXISTS (SELECT FROM endpoints AS p
                         WHERE p.owner = split_part(e.aggregate_name, '/', 1) AND p.owner <> e.aggregate_name
                           AND p.owner <> {own_owner} AND NOT {IS_PURGED}) AS is_of_another_owner,
                coalesce(sent.awaited_by, ({AWAITS_DELIVERY})) AS awaited_by
           FROM (SELECT DISTINCT id, at FROM unnest($2::uuid[], $3::timestamptz[]) AS u (id, at)) AS page
          CROSS JOIN LATERAL (
                SELECT event_id, created_at, event_type, aggregate_id, aggregate_name, ordering_key FROM outbox_events
                 WHERE event_id = page.id AND created_at = page.at AND NOT is_erased LIMIT 1) AS e
          CROSS JOIN LATERAL (
                SELECT array_agg(p.endpoint_id) AS endpoint_ids,
                       bool_or((p.owner = {own_owner}) IS NOT TRUE AND NOT {IS_PURGED}) AS has_other_owner,
                       min(p.name) FILTER (WHERE {IS_UNDELIVERED}) AS awaited_by
                  FROM outbox_deliveries AS d
                 CROSS JOIN LATERAL (SELECT endpoint_id, done_seq FROM outbox_lanes WHERE lane_id = d.lane_id LIMIT 1) AS l
                  JOIN endpoints AS p ON p.endpoint_id = l.endpoint_id
                 WHERE d.event_id = e.event_id) AS sent"
    )
}
