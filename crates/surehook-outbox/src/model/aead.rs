//! The stored form of an encrypted text: the base64 of a random nonce and the XChaCha20-Poly1305 ciphertext.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chacha20poly1305::aead::{Aead as _, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};

const NONCE_BYTES: usize = 24;

/// `owner` is authenticated with the text, and names it in errors.
pub(crate) fn encrypt(key: &XChaCha20Poly1305, owner: &str, text: &str) -> Result<String, String> {
    let failed = |error: &dyn std::fmt::Display| format!("cannot encrypt {owner}: {error}");
    let mut nonce = [0_u8; NONCE_BYTES];
    getrandom::fill(&mut nonce).map_err(|error| failed(&error))?;
    let payload = Payload { msg: text.as_bytes(), aad: owner.as_bytes() };
    let ciphertext = key.encrypt(&XNonce::from(nonce), payload).map_err(|error| failed(&error))?;
    Ok(STANDARD.encode([nonce.as_slice(), ciphertext.as_slice()].concat()))
}

/// Returns `None` if the value was modified, or has another key or owner.
pub(crate) fn decrypt(key: &XChaCha20Poly1305, owner: &str, stored: &str) -> Option<String> {
    let bytes = STANDARD.decode(stored).ok()?;
    let (nonce, msg) = bytes.split_first_chunk::<NONCE_BYTES>()?;
    String::from_utf8(key.decrypt(&XNonce::from(*nonce), Payload { msg, aad: owner.as_bytes() }).ok()?).ok()
}
