//! Changes the master key of a running installation in one transaction.

use std::collections::HashMap;

use secrecy::ExposeSecret as _;
use surehook_runtime::postgres::lock_holders;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Transaction, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::cipher::{Cipher, NO_KEY};
use super::endpoint::{COLUMNS, EndpointSecrets};
use super::template::TemplateSecrets;
use super::{new_secret, renderings};
use crate::model::endpoint::TEMPLATE;
use crate::model::mask;
use crate::model::path_keys::PathKeys;
use crate::model::routing::private_name;
use crate::store::column;

/// The waits between checks for transactions that overlapped a change: 30 s in all.
const OVERLAP_WAITS_MS: [u64; 300] = [100; 300];

/// The treatment of a secret that cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IfUnreadable {
    /// Fail, so that the transaction changes nothing.
    Fail,
    /// Discard it, and pause its endpoint.
    Discard,
}

/// An uncommitted change of the master key. The commit fails unless every other table with secrets is converted too.
#[derive(Debug)]
#[non_exhaustive]
pub struct Rekey {
    cipher: Cipher,
    /// Each template's keys, under the name of its webhooks.
    path_keys: HashMap<String, PathKeys>,
    /// The names of the HTTP endpoints that lost their secrets.
    pub discarded: Vec<String>,
}

impl Rekey {
    /// Encrypts all endpoints with the key `key_id`, or decrypts them if it is `None`. Publishing and delivery continue
    /// meanwhile. May be repeated.
    pub async fn begin(
        transaction: &Transaction<'_>,
        key_id: Option<&str>,
        if_unreadable: IfUnreadable,
    ) -> Result<Self, DatabaseError> {
        let cipher = Cipher::with_key(transaction, key_id.unwrap_or(NO_KEY))?;
        statement!(
            LOCK_ENDPOINTS = "
            SELECT name, format, routing::text, template_secrets, {COLUMNS}
              FROM endpoints ORDER BY endpoint_id FOR NO KEY UPDATE",
            COLUMNS
        );
        statement!(DEFER_CONSTRAINTS = "SET CONSTRAINTS ALL DEFERRED");
        transaction.run_batch(&DEFER_CONSTRAINTS).await?;
        // Updates lock their endpoint and then the key. The second read finds endpoints that were added in between.
        transaction.fetch_all(&LOCK_ENDPOINTS, &[]).await?;
        statement!(SET_KEY_ID = "UPDATE outbox_master_key SET key_id = $1");
        transaction.run(&SET_KEY_ID, &[&cipher.key_id()]).await?;
        let mut rekey = Self { cipher, path_keys: HashMap::new(), discarded: Vec::new() };
        for row in transaction.fetch_all(&LOCK_ENDPOINTS, &[]).await? {
            let stored = EndpointSecrets::from_row(transaction, &row)
                .and_then(|secrets| Ok((secrets, TemplateSecrets::from_row(transaction, &row)?)));
            let (secrets, mut template) = match stored {
                Err(_) if if_unreadable == IfUnreadable::Discard => rekey.discard(transaction, &row).await?,
                stored => stored?,
            };
            let endpoint_id: Uuid = row.try_get("endpoint_id")?;
            rekey.write(transaction, endpoint_id, secrets).await?;
            if row.try_get::<_, &str>("format")? == TEMPLATE {
                let routing = template.reveal(row.try_get("routing")?)?;
                template.write(transaction, &rekey.cipher, endpoint_id, routing.as_deref(), false).await?;
                rekey.path_keys.insert(private_name(TEMPLATE, endpoint_id), template.path_keys);
            }
        }
        if key_id.is_some() {
            rekey.convert_copies(transaction).await?;
        }
        Ok(rekey)
    }

    /// Converts the URLs that are stored with deliveries and dead letters.
    async fn convert_copies(&self, transaction: &Transaction<'_>) -> Result<(), DatabaseError> {
        renderings::encrypt(transaction, &self.path_keys).await?;
        mask_dead_letters(transaction).await
    }

    /// The new `updated_at` makes every worker read the endpoint again before its next claim.
    async fn write(
        &self,
        transaction: &Transaction<'_>,
        id: Uuid,
        secrets: EndpointSecrets,
    ) -> Result<(), DatabaseError> {
        statement!(
            WRITE_SECRETS = "
            UPDATE endpoints SET (key_id, ciphertext, url, url_credentials, headers, secret, secret_next, updated_at)
                               = ($2, $3, $4, $5, $6::text::jsonb, $7, $8, clock_timestamp()),
                   client_key = $9::text, client_key_id = CASE WHEN $9 IS NOT NULL THEN $2::text END,
                   client_certificate = CASE WHEN $9 IS NOT NULL THEN client_certificate END
             WHERE endpoint_id = $1"
        );
        let (EndpointSecrets { url, url_credentials, headers, secret, secret_next, client_key }, ciphertext) =
            secrets.into_stored(&self.cipher, id)?;
        let key_id = self.cipher.key_id();
        transaction
            .run(
                &WRITE_SECRETS,
                &[&id, &key_id, &ciphertext, &url, &url_credentials, &headers, &secret, &secret_next, &client_key],
            )
            .await?;
        Ok(())
    }

    /// Pauses the endpoint, whose receiver would reject the replacement secret.
    async fn discard(
        &mut self,
        transaction: &Transaction<'_>,
        row: &Row,
    ) -> Result<(EndpointSecrets, TemplateSecrets), DatabaseError> {
        statement!(
            PAUSE_ENDPOINT = "
            UPDATE endpoints
               SET state = 'paused', state_reason = 'its URL, headers and secret could not be decrypted'
             WHERE endpoint_id = $1 AND state <> 'removed' AND url LIKE 'http%'"
        );
        let endpoint_id: Uuid = row.try_get("endpoint_id")?;
        if transaction.run(&PAUSE_ENDPOINT, &[&endpoint_id]).await? > 0 {
            self.discarded.push(row.try_get("name")?);
        }
        let secret = new_secret()?.expose_secret().to_owned();
        // Without a newer key, workers would wait for the discarded ones.
        let mut template = TemplateSecrets::default();
        template.add_key(transaction).await?;
        Ok((EndpointSecrets { secret: Some(secret), ..EndpointSecrets::empty(row.try_get("url")?) }, template))
    }
}

/// Call this after `rekey` has committed. A transaction that read an endpoint before then can still store its URL
/// unencrypted, so this waits for such transactions and converts their rows. Returns false if one is still open.
pub async fn finish_encryption(database: &Database, rekey: &Rekey) -> Result<bool, DatabaseError> {
    let ended = lock_holders::wait_for(database, "endpoints", "AccessShareLock", &OVERLAP_WAITS_MS).await?;
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    rekey.convert_copies(&transaction).await?;
    transaction.commit().await?;
    Ok(ended.is_some())
}

/// A dead letter has a copy of its endpoint's URL, which is only displayed.
async fn mask_dead_letters(transaction: &Transaction<'_>) -> Result<(), DatabaseError> {
    statement!(LIST_LETTER_URLS = "SELECT DISTINCT url FROM outbox_dlq");
    let rows = transaction.fetch_all(&LIST_LETTER_URLS, &[]).await?;
    let urls = column(&rows, |row| row.get::<_, String>(0));
    let masked = column(&urls, |url| mask::origin_only(url));
    statement!(
        MASK_LETTER_URLS = "
        UPDATE outbox_dlq AS q SET url = m.masked FROM unnest($1::text[], $2::text[]) AS m (url, masked)
         WHERE q.url = m.url AND q.url <> m.masked"
    );
    transaction.run(&MASK_LETTER_URLS, &[&urls, &masked]).await.map(drop)
}
