//! Erases one page of a removed endpoint's responses, dead letters or payloads. Each function may be repeated.

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Statement, Transaction, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::ERASED_URL;
use super::payloads::{self, IS_CHOSEN, PayloadCounts, PurgeSubject};
use crate::store::column;
use crate::store::endpoints::purge_conditions::{IS_OF_ENDPOINT, IS_PURGED};
use crate::store::endpoints::scoped_events::{IN_SCOPES, WAS_PUBLISHED_BEFORE};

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

/// Erases the response bodies, response headers and errors of attempts.
pub(super) async fn responses(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<ErasedPage, DatabaseError> {
    statement!(READ_ATTEMPTS = LANE_PAGE, TABLE = "outbox_attempts", COLUMNS = "lane_id", PAGE_ROWS);
    let (rows, next) = lane_page(transaction, &READ_ATTEMPTS, endpoint_id, cursor).await?;
    let lane_ids = column(&rows, |row| row.get::<_, i64>("lane_id"));
    statement!(
        ERASE_LANE_ERRORS =
            "UPDATE outbox_lanes SET last_error = NULL WHERE lane_id = ANY ($1) AND last_error IS NOT NULL"
    );
    transaction.run(&ERASE_LANE_ERRORS, &[&lane_ids]).await?;
    payloads::erase_responses(transaction, &rows).await?;
    Ok(ErasedPage { next, ..ErasedPage::default() })
}

/// Erases the URL, headers, body and error of dead letters.
pub(super) async fn dead_letters(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<ErasedPage, DatabaseError> {
    statement!(ERASE_DEAD_LETTERS = include_str!("sql/erase_dead_letters.sql"), ERASED_LETTER, PAGE_ROWS);
    let row = transaction.fetch_one(&ERASE_DEAD_LETTERS, &[&endpoint_id, &ERASED_URL, &cursor.after_at]).await?;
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
    statement!(
        HAS_OWNER_AND_SCOPE = "
        SELECT FROM endpoints
         WHERE endpoint_id = $1 AND owner IS NOT NULL AND coalesce(aggregate_id, aggregate_group) IS NOT NULL"
    );
    if transaction.fetch_optional(&HAS_OWNER_AND_SCOPE, &[&endpoint_id]).await?.is_none() {
        return Ok(ErasedPage::default());
    }
    // The time of the last of the next `$3` events in the scopes of endpoint `$1` after the time `$2`.
    statement!(
        READ_EXTENT = "
        SELECT max(created_at) AS until, count(*) = $3::bigint AS is_full
          FROM (SELECT created_at FROM {IN_SCOPES} AS e ORDER BY created_at LIMIT $3) AS page",
        IN_SCOPES,
        RANGE = "e.created_at > coalesce($2::timestamptz, '-infinity') ORDER BY e.created_at LIMIT $3"
    );
    let extent = transaction.fetch_one(&READ_EXTENT, &[&endpoint_id, &cursor.after_at, &SCANNED_EVENTS]).await?;
    let until: Option<Timestamp> = extent.try_get("until")?;
    // `LIMIT 1` keeps the planner from joining whole tables.
    statement!(
        FIND_UNSENT_EVENTS = "
        SELECT e.event_id, e.created_at AS event_created_at
          FROM {IN_SCOPES} AS e, outbox_purges AS j JOIN endpoints AS own USING (endpoint_id)
         WHERE j.job_id = $4 AND {IS_OF_ENDPOINT} AND {WAS_PUBLISHED_BEFORE}
           AND (SELECT true FROM outbox_deliveries AS d
                 CROSS JOIN LATERAL (SELECT endpoint_id FROM outbox_lanes WHERE lane_id = d.lane_id LIMIT 1) AS l
                  JOIN endpoints AS p ON p.endpoint_id = l.endpoint_id
                 WHERE d.event_id = e.event_id AND d.event_created_at = e.created_at
                   AND (p.endpoint_id = $1 OR NOT {IS_PURGED}) LIMIT 1) IS NULL",
        IN_SCOPES,
        RANGE = "e.created_at > coalesce($2::timestamptz, '-infinity') AND e.created_at <= $3",
        IS_OF_ENDPOINT,
        WAS_PUBLISHED_BEFORE,
        CREATED_AT = "e.created_at",
        IS_PURGED
    );
    let events = transaction.fetch_all(&FIND_UNSENT_EVENTS, &[&endpoint_id, &cursor.after_at, &until, &job_id]).await?;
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
    statement!(
        READ_DELIVERIES = LANE_PAGE,
        TABLE = "outbox_deliveries",
        COLUMNS = "event_id, event_created_at",
        PAGE_ROWS
    );
    let (events, next) = lane_page(transaction, &READ_DELIVERIES, endpoint_id, cursor).await?;
    let (ids, times) = payloads::keys(&events);
    // A rendering that is named after the endpoint is used by no other. It goes even if the payload stays.
    statement!(
        ERASE_OWN_RENDERINGS = "DELETE FROM outbox_bodies WHERE {IS_CHOSEN} AND webhook_name LIKE '%:' || $3::uuid",
        IS_CHOSEN,
        CREATED_AT = "created_at"
    );
    transaction.run(&ERASE_OWN_RENDERINGS, &[&ids, &times, &endpoint_id]).await?;
    Ok((events, next))
}

/// Reads `seq` and `{COLUMNS}` from the next `{PAGE_ROWS}` rows of `{TABLE}` in the lanes of endpoint `$1`, after the
/// ordering key `$2` and the position `$3`. The inner limit keeps a long lane from being read to its end.
const LANE_PAGE: &str = "
    SELECT k.ordering_key AS after_key, t.seq, {COLUMNS}
      FROM (SELECT ordering_key, lane_id AS id FROM outbox_lane_keys
             WHERE endpoint_id = $1 AND ordering_key >= $2) AS k
     CROSS JOIN LATERAL (SELECT x.seq, {COLUMNS} FROM {TABLE} AS x
                          WHERE x.lane_id = k.id AND x.seq > CASE WHEN k.ordering_key = $2 THEN $3::bigint ELSE 0 END
                          ORDER BY x.seq LIMIT {PAGE_ROWS}) AS t
     ORDER BY k.ordering_key, t.seq LIMIT {PAGE_ROWS}";

/// Runs a variant of [`LANE_PAGE`]. Returns the rows, and the cursor after them.
async fn lane_page(
    transaction: &Transaction<'_>,
    read_page: &Statement,
    endpoint_id: Uuid,
    cursor: &Cursor,
) -> Result<(Vec<Row>, Option<Cursor>), DatabaseError> {
    let rows = transaction.fetch_all(read_page, &[&endpoint_id, &cursor.after_key, &cursor.after_seq]).await?;
    let next = match rows.get(PAGE_ROWS - 1) {
        Some(last) => Some(read_row!(last => Cursor { after_key; after_seq: last.try_get("seq")?, after_at: None })),
        None => None,
    };
    Ok((rows, next))
}
