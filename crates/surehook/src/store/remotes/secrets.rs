//! The table `remote_secrets`. No other module reads or writes it.

use secrecy::{ExposeSecret as _, SecretString};
use surehook_outbox::store::{DatabaseError, Sql};
use uuid::Uuid;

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
    let sql = "SELECT secret FROM remote_secrets WHERE repository_id = $1 AND kind = $2";
    let row = client.query_opt(sql, &[&id, &kind.as_ref()]).await?;
    Ok(row.map(|row| row.try_get::<_, String>(0)).transpose()?.map(SecretString::from))
}

/// Sets a secret, or deletes it if `secret` is `None`.
pub(crate) async fn write(
    client: &impl Sql,
    id: Uuid,
    kind: SecretKind,
    secret: Option<&SecretString>,
) -> Result<(), DatabaseError> {
    let Some(secret) = secret else {
        let sql = "DELETE FROM remote_secrets WHERE repository_id = $1 AND kind = $2";
        return client.execute(sql, &[&id, &kind.as_ref()]).await.map(drop);
    };
    let sql = "INSERT INTO remote_secrets (repository_id, kind, secret) VALUES ($1, $2, $3)
               ON CONFLICT (repository_id, kind) DO UPDATE SET secret = excluded.secret";
    client.execute(sql, &[&id, &kind.as_ref(), &secret.expose_secret()]).await.map(drop)
}
