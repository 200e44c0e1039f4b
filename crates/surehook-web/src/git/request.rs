//! Parses the credentials, protocol version and content type of a request.

use axum::extract::Request;
use axum::http::HeaderMap;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use secrecy::{ExposeSecret as _, SecretString};
use surehook_git::backend::Credentials;
use surehook_git::command::Service;

use super::reply::Refused;

const PROTOCOL_BYTES_MAX: usize = 256;

/// The credentials and protocol of a request.
pub(super) struct Caller {
    pub(super) credentials: Option<Credentials>,
    protocol: Option<String>,
}

/// The protocol version that Git will use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Old,
    Two,
}

impl Caller {
    pub(super) fn of(request: &Request) -> Self {
        Self {
            credentials: credentials(request.headers()),
            protocol: request.headers().get("git-protocol").and_then(|value| safe_protocol(value.to_str().ok()?)),
        }
    }

    /// The `Git-Protocol` to pass on. Version 2 does not support push, so a push falls back to version 0.
    pub(super) fn protocol_for(&self, service: Service) -> Option<&str> {
        match (service, self.version()) {
            (Service::ReceivePack, Version::Two) => None,
            _ => self.protocol.as_deref(),
        }
    }

    /// As git decides it: the highest version asked for.
    pub(super) fn version(&self) -> Version {
        let requested = self.protocol.as_deref().unwrap_or_default();
        if requested.split(':').any(|part| part == "version=2") { Version::Two } else { Version::Old }
    }
}

/// Prevents cross-site requests: an HTML form can carry a user's credentials, but not this content type.
pub(super) fn check_content_type(headers: &HeaderMap, service: Service) -> Result<(), Refused> {
    let expected = format!("application/x-{}-request", service.as_str());
    let given = headers.get(CONTENT_TYPE).map(axum::http::HeaderValue::as_bytes);
    if given == Some(expected.as_bytes()) { Ok(()) } else { Err(Refused::media_type(&expected)) }
}

/// Whether the request carries a bearer token or a non-empty password.
pub(crate) fn has_password(headers: &HeaderMap) -> bool {
    password(headers).is_some()
}

pub(crate) fn password(headers: &HeaderMap) -> Option<SecretString> {
    credentials(headers).map(|given| given.password).filter(|password| !password.expose_secret().is_empty())
}

fn safe_protocol(value: &str) -> Option<String> {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'=' | b':' | b'-' | b'.' | b'_');
    (!value.is_empty() && value.len() <= PROTOCOL_BYTES_MAX && value.bytes().all(is_safe)).then(|| value.to_owned())
}

fn credentials(headers: &HeaderMap) -> Option<Credentials> {
    let (scheme, value) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let value = value.trim();
    if scheme.eq_ignore_ascii_case("bearer") || scheme.eq_ignore_ascii_case("token") {
        return Some(Credentials { user: String::new(), password: SecretString::from(value) });
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(value).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some(Credentials { user: user.to_owned(), password: SecretString::from(password) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(value: &str) -> Option<(String, String)> {
        let headers = HeaderMap::from_iter([(AUTHORIZATION, value.parse().unwrap())]);
        credentials(&headers).map(|found| (found.user, found.password.expose_secret().to_owned()))
    }

    #[test]
    fn credentials_are_read_from_the_authorization_header() {
        let pair = |user: &str, password: &str| Some((user.to_owned(), password.to_owned()));
        assert_eq!(read(&format!("Basic {}", STANDARD.encode("me:a:b"))), pair("me", "a:b"));
        assert_eq!(read(&format!("basic {}", STANDARD.encode(":t"))), pair("", "t"));
        assert_eq!(read("Bearer t"), pair("", "t"));
        for bad in
            ["Basic", "Basic !!!", "Digest x", &format!("Basic {}", STANDARD.encode("nocolon")), "Basic /////w=="]
        {
            assert_eq!(read(bad), None, "{bad}");
        }
    }

    #[test]
    fn only_safe_protocol_headers_are_forwarded() {
        let caller = |text: &str| Caller { credentials: None, protocol: safe_protocol(text) };
        assert_eq!(caller("version=2").version(), Version::Two);
        assert_eq!(caller("version=2:version=1").version(), Version::Two);
        assert_eq!(caller("version=1").version(), Version::Old);
        assert_eq!(caller("version=2\nX").version(), Version::Old);
        assert_eq!(caller("version=2").protocol_for(Service::ReceivePack), None);
        assert_eq!(caller("version=1").protocol_for(Service::ReceivePack), Some("version=1"));
    }
}
