//! The tables `remote_secrets` and `forge_secrets`. No other module reads or writes them.

use std::collections::BTreeSet;

use secrecy::{ExposeSecret as _, SecretString};
use surehook_outbox::internal::admission;
use surehook_outbox::store::encryption::{Cipher, IfUnreadable};
use surehook_outbox::store::{DatabaseError, Sql};
use tokio_postgres::Row;
use uuid::Uuid;

/// The purpose of a secret.
#[derive(Clone, Copy, Debug, strum::AsRefStr)]
#[strum(serialize_all = "lowercase")]
pub enum SecretKind {
    /// The HTTP token or SSH private key.
    Credential,
    /// The private key of a connection's GitHub App.
    #[strum(serialize = "app_key")]
    AppKey,
    /// Verifies inbound webhooks.
    Hook,
}

/// A table of secrets.
#[derive(Clone, Copy)]
pub struct Table {
    name: &'static str,
    key: &'static str,
    /// The table with the names of the owners.
    owners: &'static str,
    /// Authenticated with the ciphertext, so it cannot change.
    noun: &'static str,
}

/// Reads a secret of a repository that is followed individually.
pub async fn read(client: &impl Sql, id: Uuid, kind: SecretKind) -> Result<Option<SecretString>, DatabaseError> {
    Table::REMOTES.read(client, id, kind).await
}

/// Sets a secret, or deletes it if `secret` is `None`.
pub async fn write(
    client: &impl Sql,
    id: Uuid,
    kind: SecretKind,
    secret: Option<&SecretString>,
) -> Result<(), DatabaseError> {
    Table::REMOTES.store(client, id, kind.as_ref(), secret).await
}

/// A key can have 512 KiB.
const VERIFIED_AT_ONCE: usize = 32;

/// Fails unless every secret in both tables can be decrypted.
pub async fn verify(client: &impl Sql) -> Result<(), DatabaseError> {
    for table in [Table::REMOTES, Table::FORGES] {
        let key = table.key;
        let sql = format!(
            "{} WHERE ({key}, s.kind) > ($1, $2) ORDER BY {key}, s.kind LIMIT {VERIFIED_AT_ONCE}",
            table.select_all()
        );
        let mut after = (Uuid::nil(), String::new());
        loop {
            let rows = admission::transient(client.query(&sql, &[&after.0, &after.1])).await?;
            rows.iter().try_for_each(|row| table.decrypt(client, row).map(drop))?;
            let Some(last) = rows.get(VERIFIED_AT_ONCE - 1) else { break };
            after = (last.try_get(key)?, last.try_get("kind")?);
        }
    }
    Ok(())
}

impl Table {
    pub const REMOTES: Self =
        Self { name: "remote_secrets", key: "repository_id", owners: "repositories", noun: "repository" };
    pub const FORGES: Self = Self { name: "forge_secrets", key: "connection_id", owners: "forges", noun: "forge" };

    /// Converts every secret to the key that this transaction has set. Returns the names of the owners that lost one.
    pub async fn rekey(
        self,
        transaction: &impl Sql,
        if_unreadable: IfUnreadable,
    ) -> Result<BTreeSet<String>, DatabaseError> {
        let mut discarded = BTreeSet::new();
        for row in transaction.query(&format!("{} FOR UPDATE OF s", self.select_all()), &[]).await? {
            let secret = match self.decrypt(transaction, &row) {
                Err(_) if if_unreadable == IfUnreadable::Discard => {
                    discarded.insert(row.try_get("name")?);
                    None
                }
                secret => Some(secret?),
            };
            let id: Uuid = row.try_get(self.key)?;
            let kind: &str = row.try_get("kind")?;
            self.store(transaction, id, kind, secret.as_ref()).await?;
        }
        Ok(discarded)
    }

    pub(crate) async fn read(
        self,
        client: &impl Sql,
        id: Uuid,
        kind: SecretKind,
    ) -> Result<Option<SecretString>, DatabaseError> {
        let Self { name, key, .. } = self;
        let sql = format!("SELECT {key}, kind, key_id, secret FROM {name} WHERE {key} = $1 AND kind = $2");
        let row = client.query_opt(&sql, &[&id, &kind.as_ref()]).await?;
        row.map(|row| self.decrypt(client, &row)).transpose()
    }

    pub(crate) async fn contains(self, client: &impl Sql, id: Uuid, kind: SecretKind) -> Result<bool, DatabaseError> {
        let Self { name, key, .. } = self;
        let sql = format!("SELECT FROM {name} WHERE {key} = $1 AND kind = $2");
        Ok(client.query_opt(&sql, &[&id, &kind.as_ref()]).await?.is_some())
    }

    pub(crate) async fn store(
        self,
        client: &impl Sql,
        id: Uuid,
        kind: &str,
        secret: Option<&SecretString>,
    ) -> Result<(), DatabaseError> {
        let Self { name, key, .. } = self;
        let cipher = Cipher::current(client).await?;
        let Some(secret) = secret else {
            let sql = format!("DELETE FROM {name} WHERE {key} = $1 AND kind = $2");
            return client.execute(&sql, &[&id, &kind]).await.map(drop);
        };
        let sql = format!(
            "INSERT INTO {name} ({key}, kind, secret, key_id) VALUES ($1, $2, $3, $4)
             ON CONFLICT ({key}, kind) DO UPDATE SET secret = excluded.secret, key_id = excluded.key_id"
        );
        let stored = cipher.encrypt(&self.owner(id, kind), secret.expose_secret())?;
        client.execute(&sql, &[&id, &kind, &stored, &cipher.key_id()]).await.map(drop)
    }

    fn select_all(self) -> String {
        let Self { name, key, owners, .. } = self;
        format!("SELECT {key}, s.kind, s.key_id, s.secret, o.name FROM {name} AS s JOIN {owners} AS o USING ({key})")
    }

    fn decrypt(self, client: &impl Sql, row: &Row) -> Result<SecretString, DatabaseError> {
        let owner = self.owner(row.try_get(self.key)?, row.try_get("kind")?);
        Cipher::with_key(client, row.try_get("key_id")?)?.decrypt(&owner, row.try_get("secret")?)
    }

    /// Authenticated with the ciphertext, so the wording cannot change.
    fn owner(self, id: Uuid, kind: &str) -> String {
        format!("{kind} of {} {id}", self.noun)
    }
}
