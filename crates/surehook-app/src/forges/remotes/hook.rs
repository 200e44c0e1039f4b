//! Verifies a forge's webhook. That of a followed repository triggers a poll; its body is never parsed or stored.

use hmac::{Hmac, KeyInit as _, Mac as _};
use secrecy::{ExposeSecret as _, SecretString};
use sha2::Sha256;
use subtle::ConstantTimeEq as _;
use surehook_forge::hooks::{FORM_PREFIX, decode_form};
use surehook_store::forges::remotes::secrets::{self, SecretKind};
use surehook_store::forges::remotes::{self, polls};
use uuid::Uuid;

use crate::{App, AppError};

/// A hook's URL is this path followed by the id of its repository or connection, which a rename does not change.
pub const HOOK_PATH: &str = "/-/hooks";
pub(crate) const SECRET_DISCARDED: &str = "the hook's secret was discarded";

/// How a sender shows that it knows the secret.
#[derive(Clone, Copy)]
pub enum Proof<'a> {
    /// The HMAC-SHA256 of the body, in hexadecimal.
    Signature(&'a [u8]),
    /// The secret itself.
    Token(&'a [u8]),
    Missing,
}

/// A followed repository's webhook that is being received.
pub struct InboundHook {
    repository_id: Uuid,
    pub verifier: Verifier,
}

/// Checks a body against a hook's secret.
pub struct Verifier {
    secret: SecretString,
    mac: Hmac<Sha256>,
    form: FormPayload,
}

/// Hashes the decoded value of a body of the form `payload=VALUE`. Gitea signs that, and GitHub the whole body.
struct FormPayload {
    mac: Hmac<Sha256>,
    /// The part of [`FORM_PREFIX`] that is still expected, or `None` if the body starts with something else.
    prefix: Option<&'static [u8]>,
    /// An incomplete escape at the end of the previous chunk.
    pending: Vec<u8>,
}

impl FormPayload {
    fn new(mac: Hmac<Sha256>) -> Self {
        Self { mac, prefix: Some(FORM_PREFIX), pending: Vec::new() }
    }

    fn update(&mut self, chunk: &[u8]) {
        let Some(prefix) = self.prefix else { return };
        let (start, value) = chunk.split_at(prefix.len().min(chunk.len()));
        self.prefix = prefix.strip_prefix(start);
        self.pending.extend_from_slice(value);
        let length = self.pending.len();
        let complete = (length.saturating_sub(2)..length).find(|at| self.pending[*at] == b'%').unwrap_or(length);
        self.mac.update(&decode_form(&self.pending[..complete]));
        self.pending.drain(..complete);
    }

    fn verify(self, signature: &[u8]) -> bool {
        self.prefix.is_some_and(<[u8]>::is_empty) && self.pending.is_empty() && self.mac.verify_slice(signature).is_ok()
    }
}

impl Verifier {
    pub(crate) fn new(secret: SecretString) -> Self {
        let mac: Hmac<Sha256> =
            Hmac::new_from_slice(secret.expose_secret().as_bytes()).expect("HMAC accepts keys of any length");
        Self { secret, form: FormPayload::new(mac.clone()), mac }
    }

    /// Adds the next part of the body.
    pub fn update(&mut self, chunk: &[u8]) {
        self.mac.update(chunk);
        self.form.update(chunk);
    }

    /// Verifies the webhook in constant time. The error is the reason to record, and the response.
    pub(crate) fn verify(self, proof: Proof<'_>) -> Result<(), (&'static str, AppError)> {
        let Self { secret, mac, form } = self;
        let (is_valid, reason) = match proof {
            Proof::Signature(digits) => (
                hex::decode(digits).is_ok_and(|bytes| mac.verify_slice(&bytes).is_ok() || form.verify(&bytes)),
                "the signature does not match the secret",
            ),
            Proof::Token(token) => {
                (bool::from(token.ct_eq(secret.expose_secret().as_bytes())), "the token does not match the secret")
            }
            Proof::Missing => return Err(("it has no SHA-256 signature or token", unsigned())),
        };
        if is_valid {
            return Ok(());
        }
        Err((reason, AppError::unauthenticated("The signature or token does not match the hook's secret.")))
    }
}

impl InboundHook {
    pub async fn open(app: &App, repository_id: Uuid) -> Result<Self, AppError> {
        let session = app.database.session().await?;
        remotes::find(&session, repository_id).await?.ok_or_else(unknown)?;
        let Some(secret) = secrets::read(&session, repository_id, SecretKind::Hook).await? else {
            polls::count_rejected_hook(&session, repository_id, SECRET_DISCARDED).await?;
            return Err(unknown());
        };
        Ok(Self { repository_id, verifier: Verifier::new(secret) })
    }

    /// A replayed webhook only causes an extra poll.
    pub async fn accept(self, app: &App, proof: Proof<'_>) -> Result<(), AppError> {
        let verified = self.verifier.verify(proof);
        let session = app.database.session().await?;
        if let Err((reason, error)) = verified {
            polls::count_rejected_hook(&session, self.repository_id, reason).await?;
            return Err(error);
        }
        Ok(polls::signal(&session, self.repository_id).await?)
    }
}

pub fn unknown() -> AppError {
    AppError::not_found("No followed repository or forge connection has this hook URL.")
}

pub fn unsigned() -> AppError {
    AppError::unauthenticated("The webhook is not signed.").hint("Set its secret in the forge.")
}

pub(crate) fn generate_secret() -> Result<SecretString, AppError> {
    Ok(hex::encode(surehook_outbox::model::random::random_key()?).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_is_decoded_wherever_its_chunks_end() {
        let mac = Hmac::<Sha256>::new_from_slice(b"secret").unwrap();
        let signature = mac.clone().chain_update("{a b+é%}").finalize().into_bytes();
        for (body, is_valid) in [("payload=%7Ba+b%2B%C3%A9%25%7D", true), ("another=%7Ba+b%2B%C3%A9%25%7D", false)] {
            for size in 1..=body.len() {
                let mut form = FormPayload::new(mac.clone());
                body.as_bytes().chunks(size).for_each(|chunk| form.update(chunk));
                assert_eq!(form.verify(&signature), is_valid, "{body} in chunks of {size}");
            }
        }
    }
}
