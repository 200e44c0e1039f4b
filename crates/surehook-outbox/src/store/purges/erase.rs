//! Erases one page of a removed endpoint's responses, dead letters or payloads. Each function may be repeated.

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use super::ERASED_URL;
use crate::store::{DatabaseError, Transaction, column, read_row};

/// The number of rows that a step erases.
const PAGE_ROWS: usize = 200;
/// The number of events among which a step looks for unsent ones.
const SCANNED_EVENTS: i64 = 2_000;

/// Whether event `e` belongs to the customer of endpoint `own`, even without a delivery. An endpoint that has no owner
/// or no scope says nothing about that. `outbox_is_excluded` tests whether any element of a list of scopes matches.
pub(super) const IS_OWN_EVENT: &str = "own.owner IS NOT NULL
    AND CASE WHEN own.aggregate_id IS NOT NULL THEN own.aggregate_id = e.aggregate_id
             WHEN own.aggregate_group = '(multiple)' AND own.scopes IS NOT NULL
             THEN outbox_is_excluded(own.scopes, e.aggregate_id, e.aggregate_name)
                  AND NOT outbox_is_excluded(own.excluded_scopes, e.aggregate_id, e.aggregate_name)
             ELSE starts_with(e.aggregate_name, own.aggregate_group || '/') END
    AND outbox_subscribes_to(own.event_types, own.format, e.event_type)";

/// The columns of `outbox_purges` with the same names. The default is the start of a phase.
#[derive(Clone, Debug, Default)]
pub(super) struct Cursor {
    pub(super) after_key: String,
    pub(super) after_seq: i64,
    pub(super) after_at: Option<Timestamp>,
}

/// The result of a step.
#[derive(Debug, Default)]
pub(super) struct ErasedPage {
    /// `None` if this was the last page of its phase.
    pub(super) next: Option<Cursor>,
    pub(super) payloads: PayloadCounts,
}

#[derive(Debug, Default)]
pub(super) struct PayloadCounts {
    pub(super) erased: i64,
    /// Kept, because an endpoint of another owner has a delivery.
    pub(super) shared: i64,
    /// Kept, because another endpoint waits for the event.
    pub(super) needed: i64,
}

/// An error can quote the URL or the response. It is replaced and not removed, because NULL means success.
const ERASE_RESPONSES: &str = "
    WITH lanes AS (
        UPDATE outbox_lanes SET last_error = NULL WHERE lane_id = ANY ($1) AND last_error IS NOT NULL
    )
    UPDATE outbox_attempts AS a
       SET response_body = NULL, response_headers = NULL, error = CASE WHEN a.error IS NOT NULL THEN 'erased' END
      FROM unnest($1::bigint[], $2::bigint[]) AS page (lane_id, seq)
     WHERE a.lane_id = page.lane_id AND a.seq = page.seq";

/// The trigger that derives a dead letter's cause looks for the header `:error`.
const ERASE_DEAD_LETTERS: &str = "
    WITH erased AS (
        UPDATE outbox_dlq
           SET url = $2, body = NULL, is_erased = true, last_error = CASE WHEN last_error IS NOT NULL THEN 'erased' END,
               headers = CASE WHEN headers ? ':error' THEN '{\":error\": \"erased\"}'::jsonb ELSE '{}' END
         WHERE delivery_id = ANY (ARRAY(
                   SELECT delivery_id FROM outbox_dlq
                    WHERE endpoint_id = $1 AND (url <> $2 OR NOT is_erased)
                      AND failed_at >= coalesce($3::timestamptz, '-infinity')
                    ORDER BY failed_at LIMIT $4))
        RETURNING failed_at
    )
    SELECT max(failed_at) FROM erased";

/// Decides for each of the events `$2` at the times `$3` whether its payload is `shared`, `needed` or to be `erased`.
///
/// An endpoint without an owner is an owner of its own. One that is purged keeps nothing, so that the last of several
/// owners erases what they shared. An endpoint can wait for an event without a delivery: in a held lane, for a running
/// backfill, or while it is disabled, after which a backfill recovers the event.
const JUDGE: &str = "
    SELECT e.event_id, e.created_at AS event_created_at,
           CASE WHEN sent.is_shared THEN 'shared'
                WHEN sent.is_pending OR EXISTS (
                    SELECT FROM outbox_scoped_endpoints(e.aggregate_id, e.aggregate_name) AS s
                      JOIN endpoints AS p ON p.endpoint_id = s.endpoint_id
                     WHERE outbox_subscribes_to(p.event_types, p.format, e.event_type)
                       AND p.endpoint_id <> ALL (coalesce(sent.endpoint_ids, '{}'))
                       AND (p.disabled_at IS NOT NULL AND p.created_at <= e.created_at
                            OR EXISTS (SELECT FROM outbox_jobs AS j
                                        WHERE j.endpoint_id = p.endpoint_id AND j.kind = 'backfill' AND j.state = 'running'
                                          AND j.since <= e.created_at)
                            OR EXISTS (SELECT FROM outbox_lane_keys AS k JOIN outbox_lanes AS l USING (lane_id)
                                        WHERE k.endpoint_id = p.endpoint_id AND k.ordering_key = e.ordering_key
                                          AND l.held_since IS NOT NULL))) THEN 'needed'
                ELSE 'erased' END AS verdict
      FROM (SELECT DISTINCT event_id, created_at FROM unnest($2::uuid[], $3::timestamptz[]) AS u (event_id, created_at)) AS page
     CROSS JOIN LATERAL (SELECT event_id, created_at, event_type, aggregate_id, aggregate_name, ordering_key FROM outbox_events
                          WHERE event_id = page.event_id AND created_at = page.created_at AND NOT is_erased LIMIT 1) AS e
     CROSS JOIN LATERAL (
         SELECT array_agg(p.endpoint_id) AS endpoint_ids,
                bool_or((p.owner = (SELECT owner FROM endpoints WHERE endpoint_id = $1)) IS NOT TRUE
                        AND NOT EXISTS (SELECT FROM outbox_purges AS j WHERE j.endpoint_id = p.endpoint_id)) AS is_shared,
                bool_or(p.state <> 'removed' AND (d.seq > l.done_seq OR EXISTS (
                    SELECT FROM outbox_dlq AS q WHERE q.delivery_id = d.delivery_id AND q.state IN ('dead', 'replaying')))) AS is_pending
           FROM outbox_deliveries AS d
          CROSS JOIN LATERAL (SELECT endpoint_id, done_seq FROM outbox_lanes WHERE lane_id = d.lane_id LIMIT 1) AS l
           JOIN endpoints AS p ON p.endpoint_id = l.endpoint_id
          WHERE d.event_id = e.event_id) AS sent";

/// Erases the events `$2` at the times `$3`, with their renderings and their copies in the settled dead letters of the
/// owner's other endpoints.
const ERASE_PAYLOADS: &str = "
    WITH renderings AS (
        DELETE FROM outbox_bodies WHERE event_id = ANY ($2) AND created_at = ANY ($3)
    ), letters AS (
        UPDATE outbox_dlq AS q SET body = NULL, headers = '{}', is_erased = true
          FROM endpoints AS p
         WHERE p.owner = (SELECT owner FROM endpoints WHERE endpoint_id = $1) AND p.endpoint_id <> $1
           AND q.endpoint_id = p.endpoint_id AND q.event_id = ANY ($2) AND NOT q.is_erased
           AND (p.state = 'removed' OR q.state NOT IN ('dead', 'replaying'))
    )
    UPDATE outbox_events SET payload = '', routes = NULL, is_erased = true
     WHERE event_id = ANY ($2::uuid[]) AND created_at = ANY ($3::timestamptz[])";

/// A rendering that is named after the endpoint comes from its templates. It goes even if the payload stays.
const ERASE_OWN_RENDERINGS: &str = "
    DELETE FROM outbox_bodies
     WHERE event_id = ANY ($2::uuid[]) AND created_at = ANY ($3::timestamptz[]) AND webhook_name = format || ':' || $1::uuid";

/// Erases the response bodies, response headers and errors of attempts.
pub(super) async fn responses(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<ErasedPage, DatabaseError> {
    let (rows, next) = lane_page(transaction, ("outbox_attempts", "lane_id"), endpoint_id, cursor).await?;
    let [lane_ids, seqs] = ["lane_id", "seq"].map(|name| column(&rows, |row| row.get::<_, i64>(name)));
    transaction.execute(ERASE_RESPONSES, &[&lane_ids, &seqs]).await?;
    Ok(ErasedPage { next, ..ErasedPage::default() })
}

/// Erases the URL, headers, body and error of dead letters.
pub(super) async fn dead_letters(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<ErasedPage, DatabaseError> {
    let limit = PAGE_ROWS as i64;
    let row = transaction.query_one(ERASE_DEAD_LETTERS, &[&endpoint_id, &ERASED_URL, &cursor.after_at, &limit]).await?;
    let after_at: Option<Timestamp> = row.try_get(0)?;
    let next = after_at.is_some().then(|| Cursor { after_at, ..Cursor::default() });
    Ok(ErasedPage { next, ..ErasedPage::default() })
}

/// Erases the payloads of the events that the endpoint has a delivery of.
pub(super) async fn payloads(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<ErasedPage, DatabaseError> {
    let source = ("outbox_deliveries", "event_id, event_created_at");
    let (rows, next) = lane_page(transaction, source, endpoint_id, cursor).await?;
    Ok(ErasedPage { next, payloads: erase_events(transaction, endpoint_id, &rows).await? })
}

/// Erases the payloads of the customer's events that no endpoint has a delivery of, such as those that were published
/// while the endpoint was disabled.
pub(super) async fn unsent_payloads(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<ErasedPage, DatabaseError> {
    let scope = "SELECT aggregate_id FROM endpoints
                  WHERE endpoint_id = $1 AND owner IS NOT NULL AND coalesce(aggregate_id, aggregate_group) IS NOT NULL";
    let Some(scope) = transaction.query_opt(scope, &[&endpoint_id]).await? else { return Ok(ErasedPage::default()) };
    let aggregate_id: Option<&str> = scope.try_get(0)?;
    // Each of the two conditions has its own index.
    let index =
        if aggregate_id.is_some() { "e.aggregate_id = $2" } else { "$2::text IS NULL AND e.position_in_call >= 0" };
    let later = format!("e.created_at > coalesce($1::timestamptz, '-infinity') AND {index}");
    let extent = format!(
        "SELECT max(created_at) AS until, count(*) = {SCANNED_EVENTS} AS is_full
           FROM (SELECT e.created_at FROM outbox_events AS e WHERE {later} ORDER BY e.created_at LIMIT {SCANNED_EVENTS}) AS page"
    );
    let extent = transaction.query_one(&extent, &[&cursor.after_at, &aggregate_id]).await?;
    let until: Option<Timestamp> = extent.try_get("until")?;
    let unsent = format!(
        "SELECT e.event_id, e.created_at AS event_created_at
           FROM outbox_events AS e JOIN endpoints AS own ON own.endpoint_id = $4
          WHERE {later} AND e.created_at <= $3 AND {IS_OWN_EVENT}
            AND (SELECT true FROM outbox_deliveries AS d WHERE d.event_id = e.event_id LIMIT 1) IS NULL"
    );
    let rows = transaction.query(&unsent, &[&cursor.after_at, &aggregate_id, &until, &endpoint_id]).await?;
    let is_full: bool = extent.try_get("is_full")?;
    let next = is_full.then(|| Cursor { after_at: until, ..Cursor::default() });
    Ok(ErasedPage { next, payloads: erase_events(transaction, endpoint_id, &rows).await? })
}

/// Reads `seq` and some columns from the next rows of the endpoint's lanes in a table, and the cursor after them.
async fn lane_page(
    transaction: &Transaction<'_>,
    (table, columns): (&str, &str),
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<(Vec<Row>, Option<Cursor>), DatabaseError> {
    let sql = format!(
        "SELECT k.ordering_key AS after_key, t.seq, {columns}
           FROM (SELECT ordering_key, lane_id AS id FROM outbox_lane_keys WHERE endpoint_id = $1 AND ordering_key >= $2) AS k
          CROSS JOIN LATERAL (SELECT x.seq, {columns} FROM {table} AS x
                               WHERE x.lane_id = k.id AND x.seq > CASE WHEN k.ordering_key = $2 THEN $3::bigint ELSE 0 END
                               ORDER BY x.seq LIMIT {PAGE_ROWS}) AS t
          ORDER BY k.ordering_key, t.seq LIMIT {PAGE_ROWS}"
    );
    let rows = transaction.query(&sql, &[&endpoint_id, &cursor.after_key, &cursor.after_seq]).await?;
    let next = match rows.get(PAGE_ROWS - 1) {
        Some(last) => Some(read_row!(last => Cursor { after_key; after_seq: last.try_get("seq")?, after_at: None })),
        None => None,
    };
    Ok((rows, next))
}

/// `events` have the columns `event_id` and `event_created_at`.
async fn erase_events(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    events: &[Row],
) -> Result<PayloadCounts, DatabaseError> {
    if events.is_empty() {
        return Ok(PayloadCounts::default());
    }
    let (ids, times) = keys(events);
    transaction.execute(ERASE_OWN_RENDERINGS, &[&endpoint_id, &ids, &times]).await?;
    let mut counts = PayloadCounts::default();
    let mut erased = Vec::new();
    for event in transaction.query(JUDGE, &[&endpoint_id, &ids, &times]).await? {
        match event.try_get::<_, &str>("verdict")? {
            "erased" => erased.push(event),
            "shared" => counts.shared += 1,
            _ => counts.needed += 1,
        }
    }
    let (ids, times) = keys(&erased);
    counts.erased = transaction.execute(ERASE_PAYLOADS, &[&endpoint_id, &ids, &times]).await?.cast_signed();
    Ok(counts)
}

fn keys(events: &[Row]) -> (Vec<Uuid>, Vec<Timestamp>) {
    (column(events, |event| event.get("event_id")), column(events, |event| event.get("event_created_at")))
}
