//! Verifies a forge's webhook and makes a poll due. The body is hashed, but never parsed or stored.

use hmac::{Hmac, KeyInit as _, Mac as _};
use secrecy::{ExposeSecret as _, SecretString};
use sha2::Sha256;
use subtle::ConstantTimeEq as _;
use uuid::Uuid;

use crate::app::{App, AppError};
use crate::store::remotes::secrets::{self, SecretKind};
use crate::store::remotes::{self, polls};

/// A hook's URL is this path followed by the repository's id, which a rename does not change.
pub(crate) const HOOK_PATH: &str = "/-/hooks";

/// How a sender shows that it knows the secret.
pub(crate) enum Proof<'a> {
    /// The HMAC-SHA256 of the body, in hexadecimal.
    Signature(&'a [u8]),
    /// The secret itself.
    Token(&'a [u8]),
}

/// A webhook that is being received.
pub(crate) struct InboundHook {
    repository_id: Uuid,
    secret: SecretString,
    mac: Hmac<Sha256>,
}

impl InboundHook {
    pub(crate) async fn open(app: &App, repository_id: &str) -> Result<Self, AppError> {
        let unknown = || AppError::not_found("No followed repository has this hook URL.");
        let repository_id = repository_id.parse().map_err(|_| unknown())?;
        let session = app.database.session().await?;
        remotes::find(&session, repository_id).await?.ok_or_else(unknown)?;
        let secret = secrets::read(&session, repository_id, SecretKind::Hook).await?.ok_or_else(unknown)?;
        let mac = Hmac::new_from_slice(secret.expose_secret().as_bytes()).expect("HMAC accepts keys of any length");
        Ok(Self { repository_id, secret, mac })
    }

    /// Adds the next part of the body.
    pub(crate) fn update(&mut self, chunk: &[u8]) {
        self.mac.update(chunk);
    }

    /// Verifies the webhook in constant time. A replayed one only causes an extra poll.
    pub(crate) async fn accept(self, app: &App, proof: Proof<'_>) -> Result<(), AppError> {
        let is_valid = match proof {
            Proof::Signature(digits) => hex::decode(digits).is_ok_and(|bytes| self.mac.verify_slice(&bytes).is_ok()),
            Proof::Token(token) => token.ct_eq(self.secret.expose_secret().as_bytes()).into(),
        };
        if !is_valid {
            return Err(AppError::unauthenticated("The signature or token does not match the hook's secret."));
        }
        Ok(polls::signal(&app.database.session().await?, self.repository_id).await?)
    }
}

pub(super) fn generate_secret() -> Result<SecretString, AppError> {
    Ok(hex::encode(surehook_outbox::internal::random_key()?).into())
}
