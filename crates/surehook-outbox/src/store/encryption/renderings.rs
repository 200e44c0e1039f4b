//! Encrypts the paths that were rendered from URL templates before those were encrypted.

use std::collections::HashMap;

use uuid::Uuid;

use crate::model::path_keys::PathKeys;
use crate::store::{DatabaseError, Transaction, column};

const BATCH_ROWS: i64 = 500;

/// `keys` holds each endpoint's keys under the name of its webhooks.
pub(super) async fn encrypt(
    transaction: &Transaction<'_>,
    keys: &HashMap<String, PathKeys>,
) -> Result<(), DatabaseError> {
    if keys.is_empty() {
        return Ok(());
    }
    encrypt_table(transaction, keys, "outbox_bodies", "event_id").await?;
    encrypt_table(transaction, keys, "outbox_dlq", "delivery_id").await
}

/// `id` is the first column of the table's primary key.
async fn encrypt_table(
    transaction: &Transaction<'_>,
    keys: &HashMap<String, PathKeys>,
    table: &str,
    id: &str,
) -> Result<(), DatabaseError> {
    // Rows can share an id. Those that are already converted no longer match.
    let select = format!(
        "SELECT {id}, webhook_name, headers ->> ':path' FROM {table}
          WHERE {id} >= $1 AND webhook_name = ANY ($2) AND starts_with(headers ->> ':path', '/')
          ORDER BY {id} LIMIT {BATCH_ROWS}"
    );
    let update = format!(
        "UPDATE {table} AS t SET headers = t.headers || jsonb_build_object(':path', c.encrypted)
           FROM unnest($1::uuid[], $2::text[], $3::text[], $4::text[]) AS c (id, name, plain, encrypted)
          WHERE t.{id} = c.id AND t.webhook_name = c.name AND t.headers ->> ':path' = c.plain"
    );
    let wanted = Vec::from_iter(keys.keys());
    let mut from = Uuid::nil();
    loop {
        let rows = transaction.query(&select, &[&from, &wanted]).await?;
        let ids: Vec<Uuid> = column(&rows, |row| row.get(0));
        let Some(last) = ids.last() else { return Ok(()) };
        let [names, plain] = [1_usize, 2].map(|index| column(&rows, |row| row.get::<_, String>(index)));
        let encrypted: Result<Vec<_>, _> =
            names.iter().zip(&plain).map(|(name, path)| keys[name].encrypt(path)).collect();
        let encrypted = encrypted.map_err(DatabaseError::Unsuitable)?;
        transaction.execute(&update, &[&ids, &names, &plain, &encrypted]).await?;
        from = *last;
    }
}
