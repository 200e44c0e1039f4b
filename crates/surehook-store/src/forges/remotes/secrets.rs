//! The tables `remote_secrets` and `forge_secrets`. No other module reads or writes them.

use std::collections::BTreeSet;

use secrecy::{ExposeSecret as _, SecretString};
use surehook_outbox::store::installation::encryption::{Cipher, IfUnreadable};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, admission, statement};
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

/// Selects the secrets `s` with the names of their owners. The placeholders are the fields of a [`Table`].
const SELECT_SECRETS: &str = "
    SELECT {KEY}, s.kind, s.key_id, s.secret, o.name FROM {TABLE} AS s JOIN {OWNERS} AS o USING ({KEY})";

/// A key can have 512 KiB.
const VERIFIED_AT_ONCE: usize = 32;

/// Fails unless every secret in both tables can be decrypted.
pub async fn verify(client: &impl Sql) -> Result<(), DatabaseError> {
    statement! {
        fn list_secrets_after(table: Table) = "
            {SELECT_SECRETS} WHERE ({KEY}, s.kind) > ($1, $2) ORDER BY {KEY}, s.kind LIMIT {VERIFIED_AT_ONCE}",
            SELECT_SECRETS, VERIFIED_AT_ONCE, KEY = table.key, TABLE = table.name, OWNERS = table.owners;
        shapes = Table::ALL.map(list_secrets_after);
    }
    for table in Table::ALL {
        let mut after = (Uuid::nil(), String::new());
        loop {
            let rows =
                admission::transient(client.fetch_all(&list_secrets_after(table), &[&after.0, &after.1])).await?;
            rows.iter().try_for_each(|row| table.decrypt(client, row).map(drop))?;
            let Some(last) = rows.get(VERIFIED_AT_ONCE - 1) else { break };
            after = (last.try_get(table.key)?, last.try_get("kind")?);
        }
    }
    Ok(())
}

impl Table {
    pub const REMOTES: Self =
        Self { name: "remote_secrets", key: "repository_id", owners: "repositories", noun: "repository" };
    pub const FORGES: Self = Self { name: "forge_secrets", key: "connection_id", owners: "forges", noun: "forge" };
    const ALL: [Self; 2] = [Self::REMOTES, Self::FORGES];

    /// Converts every secret to the key that this transaction has set. Returns the names of the owners that lost one.
    pub async fn rekey(
        self,
        transaction: &impl Sql,
        if_unreadable: IfUnreadable,
    ) -> Result<BTreeSet<String>, DatabaseError> {
        let mut discarded = BTreeSet::new();
        statement! {
            fn lock_secrets(table: Table) = "{SELECT_SECRETS} FOR UPDATE OF s",
                SELECT_SECRETS, KEY = table.key, TABLE = table.name, OWNERS = table.owners;
            shapes = Table::ALL.map(lock_secrets);
        }
        for row in transaction.fetch_all(&lock_secrets(self), &[]).await? {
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
        statement! {
            fn find_secret(table: Table) = "
                SELECT {KEY}, kind, key_id, secret FROM {TABLE} WHERE {KEY} = $1 AND kind = $2",
                KEY = table.key, TABLE = table.name;
            shapes = Table::ALL.map(find_secret);
        }
        let row = client.fetch_optional(&find_secret(self), &[&id, &kind.as_ref()]).await?;
        row.map(|row| self.decrypt(client, &row)).transpose()
    }

    pub(crate) async fn contains(self, client: &impl Sql, id: Uuid, kind: SecretKind) -> Result<bool, DatabaseError> {
        statement! {
            fn has_secret(table: Table) = "SELECT FROM {TABLE} WHERE {KEY} = $1 AND kind = $2",
                TABLE = table.name, KEY = table.key;
            shapes = Table::ALL.map(has_secret);
        }
        Ok(client.fetch_optional(&has_secret(self), &[&id, &kind.as_ref()]).await?.is_some())
    }

    pub(crate) async fn store(
        self,
        client: &impl Sql,
        id: Uuid,
        kind: &str,
        secret: Option<&SecretString>,
    ) -> Result<(), DatabaseError> {
        let cipher = Cipher::current(client).await?;
        let Some(secret) = secret else {
            statement! {
                fn delete_secret(table: Table) = "DELETE FROM {TABLE} WHERE {KEY} = $1 AND kind = $2",
                    TABLE = table.name, KEY = table.key;
                shapes = Table::ALL.map(delete_secret);
            }
            return client.run(&delete_secret(self), &[&id, &kind]).await.map(drop);
        };
        statement! {
            fn save_secret(table: Table) = "
                INSERT INTO {TABLE} ({KEY}, kind, secret, key_id) VALUES ($1, $2, $3, $4)
                ON CONFLICT ({KEY}, kind) DO UPDATE SET secret = excluded.secret, key_id = excluded.key_id",
                TABLE = table.name, KEY = table.key;
            shapes = Table::ALL.map(save_secret);
        }
        let stored = cipher.encrypt(&self.owner(id, kind), secret.expose_secret())?;
        client.run(&save_secret(self), &[&id, &kind, &stored, &cipher.key_id()]).await.map(drop)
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
