//! The `user:password@` part of a URL: separating, hiding and sending it. Pure.

use base64::Engine as _;
use secrecy::{ExposeSecret as _, SecretString};

/// Splits a URL into the URL without credentials and the credentials, still percent-encoded.
pub(crate) fn split(url: &str) -> (String, Option<SecretString>) {
    let parts = url.split_once("://").and_then(|(scheme, rest)| {
        let at = rest.split(['/', '?', '#']).next()?.rfind('@')?;
        Some((format!("{scheme}://{}", &rest[at + 1..]), (at > 0).then(|| rest[..at].into())))
    });
    parts.unwrap_or_else(|| (url.to_owned(), None))
}

/// Hides everything that could be a credential in text that may not be a valid URL.
pub(crate) fn redact(url: &str) -> String {
    let Some((before, after)) = url.rsplit_once('@') else { return url.to_owned() };
    match before.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://***@{after}"),
        None => format!("***@{after}"),
    }
}

/// The value of the `Authorization` header.
pub(super) fn basic_auth(credentials: &SecretString) -> String {
    let encoded = credentials.expose_secret();
    let mut decoded: Vec<u8> = percent_encoding::percent_decode_str(encoded).collect();
    if !encoded.contains(':') {
        decoded.push(b':');
    }
    format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(decoded))
}
