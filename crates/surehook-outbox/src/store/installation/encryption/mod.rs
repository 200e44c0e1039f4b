//! Encryption of stored secrets with a master key.
//!
//! The database records which key is in use, and a foreign key ties every secret to that record. A process therefore
//! cannot store a secret unencrypted or with another key, whatever its configuration.
//!
//! The row's identity is the associated data. An endpoint's URL, headers and secrets are one value, so its credentials
//! cannot be redirected to another host without the key. There is no intermediate data key, because an old master key
//! and an old backup would reveal one that is still in use.
//!
//! Rendered URLs are too many to convert at each rotation, so their keys are stored with the encrypted template. Each
//! new template gets a new key, so that an old backup reveals no later token.

mod cipher;
mod endpoint;
pub mod rekey;
mod renderings;
pub(crate) mod template;

use secrecy::SecretString;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};

pub use self::cipher::Cipher;
pub(in crate::store) use self::endpoint::EndpointSecrets;
pub use self::rekey::{IfUnreadable, Rekey};
pub use self::template::has_plain_templates;
use crate::model::random::generate_secret;

/// The id of the key that encrypts the database's secrets, or `None` if they are not encrypted.
pub async fn key_id(client: &impl Sql) -> Result<Option<String>, DatabaseError> {
    statement!(READ_KEY_ID = "SELECT nullif(key_id, 'none') FROM outbox_master_key");
    client.fetch_value(&READ_KEY_ID, &[]).await
}

/// Fails if the database's secrets are encrypted with a key that this connection does not have.
pub async fn require_key(client: &impl Sql) -> Result<(), DatabaseError> {
    key_id(client).await?.map_or(Ok(()), |id| Cipher::with_key(client, &id).map(drop))
}

/// A random signing secret.
pub(crate) fn new_secret() -> Result<SecretString, DatabaseError> {
    let secret = generate_secret()
        .map_err(|error| DatabaseError::Unsuitable(format!("cannot generate a random secret: {error}")))?;
    Ok(secret.expose_text().into())
}
