//! The table `remote_secrets`. No other module reads or writes it.

use std::collections::BTreeSet;

use secrecy::{ExposeSecret as _, SecretString};
use surehook_outbox::store::encryption::{Cipher, IfUnreadable};
use surehook_outbox::store::{DatabaseError, Sql};
use tokio_postgres::Row;
use uuid::Uuid;

const ALL: &str = "SELECT repository_id, s.kind, s.key_id, s.secret, r.name
                     FROM remote_secrets AS s JOIN repositories AS r USING (repository_id)";

/// The purpose of a secret.
#[derive(Clone, Copy, Debug, strum::AsRefStr)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum SecretKind {
    /// The HTTP token or SSH private key.
    Credential,
    /// Verifies inbound webhooks.
    Hook,
}

pub(crate) async fn read(client: &impl Sql, id: Uuid, kind: SecretKind) -> Result<Option<SecretString>, DatabaseError> {
    let sql = "SELECT repository_id, kind, key_id, secret FROM remote_secrets WHERE repository_id = $1 AND kind = $2";
    let row = client.query_opt(sql, &[&id, &kind.as_ref()]).await?;
    row.map(|row| decrypt(client, &row)).transpose()
}

/// Sets a secret, or deletes it if `secret` is `None`.
pub(crate) async fn write(
    client: &impl Sql,
    id: Uuid,
    kind: SecretKind,
    secret: Option<&SecretString>,
) -> Result<(), DatabaseError> {
    store(client, id, kind.as_ref(), secret).await
}

/// Fails unless every secret can be decrypted.
pub(crate) async fn verify(client: &impl Sql) -> Result<(), DatabaseError> {
    client.query(ALL, &[]).await?.iter().try_for_each(|row| decrypt(client, row).map(drop))
}

/// Converts every secret to the key that this transaction has set. Returns the repositories that lost one.
pub(crate) async fn rekey(
    transaction: &impl Sql,
    if_unreadable: IfUnreadable,
) -> Result<BTreeSet<String>, DatabaseError> {
    let mut discarded = BTreeSet::new();
    for row in transaction.query(&format!("{ALL} FOR UPDATE OF s"), &[]).await? {
        let secret = match decrypt(transaction, &row) {
            Err(_) if if_unreadable == IfUnreadable::Discard => {
                discarded.insert(row.try_get("name")?);
                None
            }
            secret => Some(secret?),
        };
        let (id, kind): (Uuid, &str) = (row.try_get("repository_id")?, row.try_get("kind")?);
        store(transaction, id, kind, secret.as_ref()).await?;
    }
    Ok(discarded)
}

async fn store(client: &impl Sql, id: Uuid, kind: &str, secret: Option<&SecretString>) -> Result<(), DatabaseError> {
    let cipher = Cipher::current(client).await?;
    let Some(secret) = secret else {
        let sql = "DELETE FROM remote_secrets WHERE repository_id = $1 AND kind = $2";
        return client.execute(sql, &[&id, &kind]).await.map(drop);
    };
    let sql = "INSERT INTO remote_secrets (repository_id, kind, secret, key_id) VALUES ($1, $2, $3, $4)
               ON CONFLICT (repository_id, kind) DO UPDATE SET secret = excluded.secret, key_id = excluded.key_id";
    let stored = cipher.encrypt(&owner(id, kind), secret.expose_secret())?;
    client.execute(sql, &[&id, &kind, &stored, &cipher.key_id()]).await.map(drop)
}

fn decrypt(client: &impl Sql, row: &Row) -> Result<SecretString, DatabaseError> {
    let owner = owner(row.try_get("repository_id")?, row.try_get("kind")?);
    Cipher::with_key(client, row.try_get("key_id")?)?.decrypt(&owner, row.try_get("secret")?)
}

/// Authenticated with the ciphertext, so the wording cannot change.
fn owner(id: Uuid, kind: &str) -> String {
    format!("{kind} of repository {id}")
}
