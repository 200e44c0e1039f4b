//! A connection's credential: a token, or the id and private key of a GitHub App.
//!
//! If both are stored, the token counts. Release 0.4.0 has then replaced the credential, and left the app's rows.

use surehook_forge::{AppKey, Credential};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, Transaction, statement};
use uuid::Uuid;

use super::remotes::secrets::{SecretKind, Table};

/// `None` if it was discarded with a lost master key.
pub async fn read(client: &impl Sql, id: Uuid) -> Result<Option<Credential>, DatabaseError> {
    if let Some(token) = Table::FORGES.read(client, id, SecretKind::Credential).await? {
        return Ok(Some(Credential::Token(token)));
    }
    let Some(app_id) = stored_app_id(client, id).await? else { return Ok(None) };
    let pem = Table::FORGES.read(client, id, SecretKind::AppKey).await?;
    Ok(pem.map(|pem| Credential::App(AppKey { app_id, pem })))
}

/// Replaces the credential, and deletes one of the other kind.
pub async fn write(transaction: &Transaction<'_>, id: Uuid, credential: &Credential) -> Result<(), DatabaseError> {
    let (kind, other_kind) = match credential {
        Credential::Token(_) => (SecretKind::Credential, SecretKind::AppKey),
        Credential::App(_) => (SecretKind::AppKey, SecretKind::Credential),
    };
    statement!(SET_APP_ID = "UPDATE forges SET app_id = $2 WHERE connection_id = $1");
    transaction.run(&SET_APP_ID, &[&id, &credential.app_id()]).await?;
    Table::FORGES.store(transaction, id, other_kind.as_ref(), None).await?;
    Table::FORGES.store(transaction, id, kind.as_ref(), Some(credential.secret())).await
}

/// The app that the connection authenticates as. It needs no master key, and remains if the app's key was discarded.
pub async fn app_id(client: &impl Sql, id: Uuid) -> Result<Option<i64>, DatabaseError> {
    let Some(app_id) = stored_app_id(client, id).await? else { return Ok(None) };
    let has_token = Table::FORGES.contains(client, id, SecretKind::Credential).await?;
    Ok(if has_token { None } else { Some(app_id) })
}

async fn stored_app_id(client: &impl Sql, id: Uuid) -> Result<Option<i64>, DatabaseError> {
    statement!(READ_APP_ID = "SELECT (SELECT app_id FROM forges WHERE connection_id = $1)");
    client.fetch_value(&READ_APP_ID, &[&id]).await
}
