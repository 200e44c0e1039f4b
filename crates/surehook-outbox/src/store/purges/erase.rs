//! Erases one page of a removed endpoint's responses, dead letters or payloads. Each function may be repeated.

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use super::ERASED_URL;
use super::conditions::{IS_OF_ENDPOINT, IS_PURGED};
use super::payloads::{self, PayloadCounts, PurgeSubject};
use crate::store::{DatabaseError, Transaction, column, read_row, scoped_events};

/// The number of rows that a step erases.
pub(super) const PAGE_ROWS: usize = 200;
/// The number of events among which a step looks for unsent ones.
const SCANNED_EVENTS: i64 = 2_000;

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

/// The assignments that erase a dead letter. The trigger that derives its cause looks for the header `:error`.
pub(super) const ERASED_LETTER: &str = r#"body = NULL, is_erased = true,
    last_error = CASE WHEN last_error IS NOT NULL THEN 'erased' END,
    headers = CASE WHEN headers ? ':error' THEN '{":error": "erased"}'::jsonb ELSE '{}' END"#;

/// The time of the last of the next `$3` events in the scopes of endpoint `$1` after the time `$2`.
const EXTENT: &str = concat!(
    "SELECT max(created_at) AS until, count(*) = $3::bigint AS is_full FROM (SELECT created_at FROM ",
    scoped_events::in_scopes!("e.created_at > coalesce($2::timestamptz, '-infinity') ORDER BY e.created_at LIMIT $3"),
    " AS e ORDER BY created_at LIMIT $3) AS page"
);

/// A rendering that is named after the endpoint is used by no other. It goes even if the payload stays.
const ERASE_OWN_RENDERINGS: &str = "
    DELETE FROM outbox_bodies
     WHERE event_id = ANY ($2::uuid[]) AND created_at = ANY ($3::timestamptz[]) AND webhook_name LIKE '%:' || $1::uuid";

/// Erases the response bodies, response headers and errors of attempts.
pub(super) async fn responses(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<ErasedPage, DatabaseError> {
    let (rows, next) = lane_page(transaction, ("outbox_attempts", "lane_id"), endpoint_id, cursor).await?;
    let lane_ids = column(&rows, |row| row.get::<_, i64>("lane_id"));
    let erase_errors = "UPDATE outbox_lanes SET last_error = NULL WHERE lane_id = ANY ($1) AND last_error IS NOT NULL";
    transaction.execute(erase_errors, &[&lane_ids]).await?;
    payloads::erase_responses(transaction, &rows).await?;
    Ok(ErasedPage { next, ..ErasedPage::default() })
}

/// Erases the URL, headers, body and error of dead letters.
pub(super) async fn dead_letters(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<ErasedPage, DatabaseError> {
    let sql = format!(
        "WITH erased AS (
             UPDATE outbox_dlq SET url = $2, {ERASED_LETTER}
              WHERE delivery_id = ANY (ARRAY(
                        SELECT delivery_id FROM outbox_dlq
                         WHERE endpoint_id = $1 AND (url <> $2 OR NOT is_erased)
                           AND failed_at >= coalesce($3::timestamptz, '-infinity')
                         ORDER BY failed_at LIMIT {PAGE_ROWS}))
             RETURNING failed_at
         )
         SELECT max(failed_at) FROM erased"
    );
    let row = transaction.query_one(&sql, &[&endpoint_id, &ERASED_URL, &cursor.after_at]).await?;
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
    let (events, next) = erase_own_renderings(transaction, endpoint_id, cursor).await?;
    Ok(ErasedPage { next, payloads: payloads::erase(transaction, PurgeSubject::Endpoint(endpoint_id), &events).await? })
}

/// Erases the bodies that the endpoint's templates have rendered, and no payloads.
pub(super) async fn renderings(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<ErasedPage, DatabaseError> {
    let (_, next) = erase_own_renderings(transaction, endpoint_id, cursor).await?;
    Ok(ErasedPage { next, ..ErasedPage::default() })
}

/// Erases the payloads of the customer's events that the endpoint has no delivery of, such as those that were published
/// while it was disabled. It leaves out those that another endpoint has a delivery of, unless that is purged too.
pub(super) async fn unsent_payloads(
    transaction: &Transaction<'_>,
    job_id: Uuid,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<ErasedPage, DatabaseError> {
    let has_scope = "SELECT FROM endpoints
                      WHERE endpoint_id = $1 AND owner IS NOT NULL AND coalesce(aggregate_id, aggregate_group) IS NOT NULL";
    if transaction.query_opt(has_scope, &[&endpoint_id]).await?.is_none() {
        return Ok(ErasedPage::default());
    }
    let extent = transaction.query_one(EXTENT, &[&endpoint_id, &cursor.after_at, &SCANNED_EVENTS]).await?;
    let until: Option<Timestamp> = extent.try_get("until")?;
    let page =
        scoped_events::in_scopes!("e.created_at > coalesce($2::timestamptz, '-infinity') AND e.created_at <= $3");
    let is_earlier = scoped_events::was_published_before!("e.created_at");
    let unsent = format!(
        "SELECT e.event_id, e.created_at AS event_created_at
           FROM {page} AS e, outbox_purges AS j JOIN endpoints AS own USING (endpoint_id)
          WHERE j.job_id = $4 AND {IS_OF_ENDPOINT} AND {is_earlier}
            AND (SELECT true FROM outbox_deliveries AS d
                  CROSS JOIN LATERAL (SELECT endpoint_id FROM outbox_lanes WHERE lane_id = d.lane_id LIMIT 1) AS l
                   JOIN endpoints AS p ON p.endpoint_id = l.endpoint_id
                  WHERE d.event_id = e.event_id AND (p.endpoint_id = $1 OR NOT {IS_PURGED}) LIMIT 1) IS NULL"
    );
    let events = transaction.query(&unsent, &[&endpoint_id, &cursor.after_at, &until, &job_id]).await?;
    let is_full: bool = extent.try_get("is_full")?;
    let next = is_full.then(|| Cursor { after_at: until, ..Cursor::default() });
    Ok(ErasedPage { next, payloads: payloads::erase(transaction, PurgeSubject::Endpoint(endpoint_id), &events).await? })
}

/// Erases the renderings of the endpoint's next deliveries. Returns their events, and the cursor after them.
async fn erase_own_renderings(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<(Vec<Row>, Option<Cursor>), DatabaseError> {
    let source = ("outbox_deliveries", "event_id, event_created_at");
    let (events, next) = lane_page(transaction, source, endpoint_id, cursor).await?;
    let (ids, times) = payloads::keys(&events);
    transaction.execute(ERASE_OWN_RENDERINGS, &[&endpoint_id, &ids, &times]).await?;
    Ok((events, next))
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
