//! Lists endpoints without holding all their settings, which can have megabytes each: only their names, or a batch at a
//! time with the columns that the caller uses.

use std::collections::HashMap;

use surehook_runtime::postgres::metered::refused;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, admission, read_row, statement, tls};
use tokio_postgres::Row;
use uuid::Uuid;

use super::endpoint_columns::{COLUMNS_WITHOUT_AUTHORITIES, SETTINGS_COLUMNS, SUBSCRIPTION_COLUMNS};
use super::endpoint_rows::{OTHER_COLUMNS, from_row};
use crate::model::endpoint::Endpoint;

/// A batch ends with the endpoint that reaches this size.
const BATCH_BYTES: i64 = 4 * 1024 * 1024;

/// An endpoint without its settings.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each field follows from the column of a similar name")]
pub struct EndpointName {
    pub endpoint_id: Uuid,
    pub name: String,
    pub is_removed: bool,
    pub has_owner: bool,
}

/// The settings to read. The others have their defaults.
#[derive(Clone, Copy, Debug)]
pub enum EndpointColumns {
    /// No CA certificates, headers or client key. Nothing is decrypted, so the URL may be only an origin.
    Subscription,
    /// All but the CA certificates.
    WithoutAuthorities,
    /// Every setting.
    All,
}

/// Endpoints that fit in memory together.
#[derive(Debug)]
pub struct EndpointBatch {
    ids: Vec<Uuid>,
    with_removed: bool,
}

/// Lists all endpoints, or those of one owner, by name. With `with_removed`, removed endpoints follow the others.
pub async fn names(
    database: &Database,
    owner: Option<&str>,
    with_removed: bool,
) -> Result<Vec<EndpointName>, DatabaseError> {
    const NAMES: &str = "
        SELECT endpoint_id, name, state = 'removed' AS is_removed, owner IS NOT NULL AS has_owner
          FROM endpoints WHERE {CONDITION} AND ($2 OR state <> 'removed')
         ORDER BY state = 'removed', name, created_at, endpoint_id";
    statement!(LIST_NAMES_OF_OWNER = NAMES, CONDITION = "owner = $1");
    statement!(LIST_ALL_NAMES = NAMES, CONDITION = "$1::text IS NULL");
    let statement = if owner.is_some() { &LIST_NAMES_OF_OWNER } else { &LIST_ALL_NAMES };
    let rows = database.session().await?.fetch_all(statement, &[&owner, &with_removed]).await?;
    let read = |row: &Row| Ok(read_row!(row => EndpointName { endpoint_id, name, is_removed, has_owner }));
    rows.iter().map(read).collect()
}

/// The URLs of the in-process subscribers that are not removed. These URLs are never encrypted.
pub(crate) async fn subscriber_urls(database: &Database) -> Result<Vec<String>, DatabaseError> {
    statement!(
        LIST_SUBSCRIBER_URLS = "SELECT url FROM endpoints WHERE state <> 'removed' AND starts_with(url, 'subscriber:')"
    );
    database.session().await?.fetch_column(&LIST_SUBSCRIBER_URLS, &[]).await
}

/// Divides all endpoints into batches, in the order of [`names`].
pub async fn all_batches(database: &Database, with_removed: bool) -> Result<Vec<EndpointBatch>, DatabaseError> {
    let ids = Vec::from_iter(names(database, None, with_removed).await?.iter().map(|endpoint| endpoint.endpoint_id));
    batches(database, &ids, with_removed).await
}

/// Divides these endpoints into batches, in the same order. Without `with_removed`, a batch omits those that have been
/// removed by the time it is read.
pub async fn batches(
    database: &Database,
    ids: &[Uuid],
    with_removed: bool,
) -> Result<Vec<EndpointBatch>, DatabaseError> {
    // The approximate size of each endpoint with its routing. Of a CA bundle, only the subjects are kept.
    statement!(
        READ_SIZES = "
        SELECT e.endpoint_id,
               2048::bigint + coalesce(octet_length(e.ca_certificates), 0) / 8 + coalesce(octet_length(e.ciphertext), 0)
                   + octet_length(concat(e.headers, e.event_types, e.scopes, e.excluded_scopes, e.routing,
                                         e.client_certificate, e.client_key, e.state_reason))
          FROM endpoints AS e JOIN unnest($1::uuid[]) WITH ORDINALITY AS p (endpoint_id, n) USING (endpoint_id)
         ORDER BY n"
    );
    let rows = database.session().await?.fetch_all(&READ_SIZES, &[&ids]).await?;
    let mut batches = Vec::new();
    let mut ids = Vec::new();
    let mut bytes = 0;
    for row in &rows {
        ids.push(row.try_get(0)?);
        bytes += row.try_get::<_, i64>(1)?;
        if bytes >= BATCH_BYTES {
            batches.push(EndpointBatch { ids: std::mem::take(&mut ids), with_removed });
            bytes = 0;
        }
    }
    if !ids.is_empty() {
        batches.push(EndpointBatch { ids, with_removed });
    }
    Ok(batches)
}

impl EndpointBatch {
    /// Reads its endpoints, in order.
    pub async fn read(&self, database: &Database, columns: EndpointColumns) -> Result<Vec<Endpoint>, DatabaseError> {
        const BATCH: &str = "
            SELECT {SETTINGS}, {OTHER_COLUMNS}
              FROM endpoints AS e JOIN unnest($1::uuid[]) WITH ORDINALITY AS p (endpoint_id, n) USING (endpoint_id)
             WHERE $2 OR e.state <> 'removed' ORDER BY n";
        statement!(READ_SUBSCRIPTIONS = BATCH, SETTINGS = SUBSCRIPTION_COLUMNS, OTHER_COLUMNS);
        statement!(READ_WITHOUT_AUTHORITIES = BATCH, SETTINGS = COLUMNS_WITHOUT_AUTHORITIES, OTHER_COLUMNS);
        statement!(READ_ALL_SETTINGS = BATCH, SETTINGS = SETTINGS_COLUMNS, OTHER_COLUMNS);
        let statement = match columns {
            EndpointColumns::Subscription => &READ_SUBSCRIPTIONS,
            EndpointColumns::WithoutAuthorities => &READ_WITHOUT_AUTHORITIES,
            EndpointColumns::All => &READ_ALL_SETTINGS,
        };
        let session = database.session().await?;
        let rows = session.fetch_all(statement, &[&self.ids, &self.with_removed]).await?;
        rows.iter().map(|row| from_row(&session, row)).collect()
    }
}

/// The subjects of the CA certificates of those endpoints that have any. Reads one bundle at a time.
pub async fn ca_subjects(database: &Database, ids: &[Uuid]) -> Result<HashMap<Uuid, Vec<String>>, DatabaseError> {
    statement!(
        LIST_WITH_CERTIFICATES = "
        SELECT endpoint_id FROM endpoints WHERE endpoint_id = ANY ($1) AND ca_certificates IS NOT NULL
         ORDER BY octet_length(ca_certificates)"
    );
    let rows = database.session().await?.fetch_all(&LIST_WITH_CERTIFICATES, &[&ids]).await?;
    let mut found = HashMap::new();
    // Many endpoints have the same bundle, and parsing it takes long.
    let mut previous_pem = None;
    let mut subjects = Vec::new();
    for row in rows {
        let endpoint_id = row.try_get(0)?;
        let pem = admission::transient(certificates(&database.session().await?, endpoint_id)).await?;
        if pem != previous_pem {
            subjects = pem.as_deref().map(tls::subjects).unwrap_or_default();
            previous_pem = pem;
        }
        let bytes = subjects.iter().map(String::len).sum();
        admission::charge_patiently(admission::cost(bytes, subjects.len())).await.map_err(refused)?;
        found.insert(endpoint_id, subjects.clone());
    }
    Ok(found)
}

async fn certificates(client: &impl Sql, endpoint_id: Uuid) -> Result<Option<String>, DatabaseError> {
    statement!(READ_CERTIFICATES = "SELECT ca_certificates FROM endpoints WHERE endpoint_id = $1");
    client.fetch_value(&READ_CERTIFICATES, &[&endpoint_id]).await
}
