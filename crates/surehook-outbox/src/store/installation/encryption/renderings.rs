//! Encrypts the paths that were rendered from URL templates before those were encrypted.

use std::collections::HashMap;

use surehook_runtime::{DatabaseError, RunStatement as _, Statement, Transaction, statement};
use uuid::Uuid;

use crate::model::path_keys::PathKeys;
use crate::store::column;

const BATCH_ROWS: i64 = 500;

/// Reads the next plain paths of the webhooks `$2` in `{TABLE}`, from the id `$1`. `{ID}` is the first column of the
/// primary key. Rows can share an id. Those that are already converted no longer match.
const READ_PATHS: &str = "
    SELECT {ID} AS id, webhook_name, headers ->> ':path' AS path FROM {TABLE}
     WHERE {ID} >= $1 AND webhook_name = ANY ($2) AND starts_with(headers ->> ':path', '/')
     ORDER BY {ID} LIMIT {BATCH_ROWS}";

/// Replaces the paths that [`READ_PATHS`] has found, unless they have changed.
const WRITE_PATHS: &str = "
    UPDATE {TABLE} AS t SET headers = t.headers || jsonb_build_object(':path', c.encrypted)
      FROM unnest($1::uuid[], $2::text[], $3::text[], $4::text[]) AS c (id, name, plain, encrypted)
     WHERE t.{ID} = c.id AND t.webhook_name = c.name AND t.headers ->> ':path' = c.plain";

/// `keys` holds each endpoint's keys under the name of its webhooks.
pub(super) async fn encrypt(
    transaction: &Transaction<'_>,
    keys: &HashMap<String, PathKeys>,
) -> Result<(), DatabaseError> {
    if keys.is_empty() {
        return Ok(());
    }
    statement!(READ_BODY_PATHS = READ_PATHS, TABLE = "outbox_bodies", ID = "event_id", BATCH_ROWS);
    statement!(WRITE_BODY_PATHS = WRITE_PATHS, TABLE = "outbox_bodies", ID = "event_id");
    encrypt_table(transaction, keys, &READ_BODY_PATHS, &WRITE_BODY_PATHS).await?;
    statement!(READ_LETTER_PATHS = READ_PATHS, TABLE = "outbox_dlq", ID = "delivery_id", BATCH_ROWS);
    statement!(WRITE_LETTER_PATHS = WRITE_PATHS, TABLE = "outbox_dlq", ID = "delivery_id");
    encrypt_table(transaction, keys, &READ_LETTER_PATHS, &WRITE_LETTER_PATHS).await
}

async fn encrypt_table(
    transaction: &Transaction<'_>,
    keys: &HashMap<String, PathKeys>,
    select: &Statement,
    update: &Statement,
) -> Result<(), DatabaseError> {
    let wanted = Vec::from_iter(keys.keys());
    let mut from = Uuid::nil();
    loop {
        let rows = transaction.fetch_all(select, &[&from, &wanted]).await?;
        let ids: Vec<Uuid> = column(&rows, |row| row.get("id"));
        let Some(last) = ids.last() else { return Ok(()) };
        let [names, plain] = ["webhook_name", "path"].map(|name| column(&rows, |row| row.get::<_, String>(name)));
        let encrypted: Result<Vec<_>, _> =
            names.iter().zip(&plain).map(|(name, path)| keys[name].encrypt(path)).collect();
        let encrypted = encrypted.map_err(DatabaseError::Unsuitable)?;
        transaction.run(update, &[&ids, &names, &plain, &encrypted]).await?;
        from = *last;
    }
}
