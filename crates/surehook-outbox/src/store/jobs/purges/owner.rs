//! Erases one page of the events under `OWNER/`, or of their copies in dead letters. Each function may be repeated.

use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};
use uuid::Uuid;

use super::erase::{Cursor, ERASED_LETTER, ErasedPage, PAGE_ROWS};
use super::payloads::{self, PayloadCounts, PurgeSubject};
use crate::store::column;
use crate::store::endpoints::purge_conditions::IS_OF_OWNER;
use crate::store::endpoints::scoped_events::WAS_PUBLISHED_BEFORE;

/// Whether the dead letter `e` is unresolved, and can still be replayed.
const IS_OPEN: &str = "
    (e.state IN ('dead', 'replaying')
     AND (SELECT p.state <> 'removed' FROM endpoints AS p WHERE p.endpoint_id = e.endpoint_id))";

/// Erases the payloads that no endpoint awaits.
pub(super) async fn payloads(
    transaction: &Transaction<'_>,
    job_id: Uuid,
    cursor: &Cursor,
) -> Result<ErasedPage, DatabaseError> {
    if cursor.after_at.is_none() {
        // Each pass counts the awaited events anew.
        statement!(RESET_NEEDED_COUNT = "UPDATE outbox_purges SET items_needed = 0 WHERE job_id = $1");
        transaction.run(&RESET_NEEDED_COUNT, &[&job_id]).await?;
    }
    // The page follows the event `$3` at the time `$2`. Both are NULL for the first page.
    statement!(
        READ_EVENTS = "
        SELECT page.event_id, page.created_at AS event_created_at FROM outbox_purges AS j
         CROSS JOIN LATERAL (
               SELECT e.event_id, e.created_at FROM outbox_events AS e
                WHERE {IS_OF_OWNER} AND {WAS_PUBLISHED_BEFORE}
                  AND e.created_at >= coalesce($2::timestamptz, '-infinity')
                  AND (e.created_at = $2 AND e.event_id <= $3) IS NOT TRUE
                ORDER BY e.created_at, e.event_id LIMIT {PAGE_ROWS}) AS page
         WHERE j.job_id = $1
         ORDER BY page.created_at, page.event_id",
        IS_OF_OWNER,
        WAS_PUBLISHED_BEFORE,
        CREATED_AT = "e.created_at",
        PAGE_ROWS
    );
    let after_id = Uuid::parse_str(&cursor.after_key).ok();
    let events = transaction.fetch_all(&READ_EVENTS, &[&job_id, &cursor.after_at, &after_id]).await?;
    let next = events.get(PAGE_ROWS - 1).map(|last| Cursor {
        after_key: last.get::<_, Uuid>("event_id").to_string(),
        after_at: last.get("event_created_at"),
        after_seq: 0,
    });
    Ok(ErasedPage { next, payloads: payloads::erase(transaction, PurgeSubject::Owner, &events).await? })
}

/// Erases the dead letters that other endpoints have of the owner's events, once they are resolved. It needs no cursor,
/// because an erased letter leaves the index.
pub(super) async fn dead_letters(transaction: &Transaction<'_>, job_id: Uuid) -> Result<ErasedPage, DatabaseError> {
    statement!(
        READ_LETTERS = "
        SELECT page.delivery_id, page.endpoint_name FROM outbox_purges AS j
         CROSS JOIN LATERAL (SELECT e.delivery_id, e.endpoint_name FROM outbox_dlq AS e
                              WHERE {IS_OF_OWNER} AND {WAS_PUBLISHED_BEFORE} AND {IS_OPEN} = $2
                              LIMIT {PAGE_ROWS}) AS page
         WHERE j.job_id = $1",
        IS_OF_OWNER,
        WAS_PUBLISHED_BEFORE,
        CREATED_AT = "e.event_created_at",
        IS_OPEN,
        PAGE_ROWS
    );
    // Open letters are read first, so that one that is resolved in between is found by either query.
    let open = transaction.fetch_all(&READ_LETTERS, &[&job_id, &true]).await?;
    let resolved = transaction.fetch_all(&READ_LETTERS, &[&job_id, &false]).await?;
    let ids = column(&resolved, |letter| letter.get::<_, Uuid>("delivery_id"));
    statement!(
        ERASE_LETTERS = "UPDATE outbox_dlq AS e SET {ERASED_LETTER} WHERE delivery_id = ANY ($1) AND NOT {IS_OPEN}",
        ERASED_LETTER,
        IS_OPEN
    );
    transaction.run(&ERASE_LETTERS, &[&ids]).await?;
    let awaited_by = open.first().map(|letter| letter.get("endpoint_name"));
    let next = if resolved.is_empty() { None } else { Some(Cursor::default()) };
    Ok(ErasedPage { next, payloads: PayloadCounts { awaited_by, ..PayloadCounts::default() } })
}
