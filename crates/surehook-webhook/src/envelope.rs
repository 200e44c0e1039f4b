//! The headers of a delivery, and the validation of custom headers.

use uuid::Uuid;

use crate::forge::Forge;
use crate::secret::Secrets;
use crate::signature::{standard_signatures, x_signature};

/// The media type header. All names here are lowercase, as HTTP/2 requires.
pub const CONTENT_TYPE: &str = "content-type";
/// The HMAC-SHA256 of the body with the primary secret, in lowercase hex.
pub const X_SIGNATURE: &str = "x-signature";
/// The idempotency key: the same at each retry and replay of a delivery.
pub const X_WEBHOOK_ID: &str = "x-webhook-id";
/// The same id, under the name of the Standard Webhooks specification.
pub const WEBHOOK_ID: &str = "webhook-id";
/// When this attempt was made, in seconds since 1970.
pub const WEBHOOK_TIMESTAMP: &str = "webhook-timestamp";
/// Signatures over id, timestamp and body, one per secret.
pub const WEBHOOK_SIGNATURE: &str = "webhook-signature";
/// A response header. With the value `true` it marks a 409 as "already received" rather than "busy".
pub const X_WEBHOOK_DUPLICATE: &str = "x-webhook-duplicate";
/// The value of [`CONTENT_TYPE`].
pub const APPLICATION_JSON: &str = "application/json";

/// The longest name of a custom header.
pub const HEADER_NAME_BYTES_MAX: usize = 100;
/// The longest value of a custom header.
pub const HEADER_VALUE_BYTES_MAX: usize = 4096;

/// Sent only in the GitLab format.
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Headers that HTTP or the delivery controls, which custom headers cannot override.
const RESERVED: &[&str] = &[
    CONTENT_TYPE,
    X_SIGNATURE,
    X_WEBHOOK_ID,
    WEBHOOK_ID,
    WEBHOOK_TIMESTAMP,
    WEBHOOK_SIGNATURE,
    "connection",
    "content-encoding",
    "content-length",
    "expect",
    "host",
    IDEMPOTENCY_KEY,
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Prefixes of the headers that an endpoint's format determines.
const RESERVED_PREFIXES: &[&str] =
    &["webhook-", "x-gitea-", "x-github-", "x-gitlab-", "x-gogs-", "x-hub-", "x-surehook-"];

/// The headers that every delivery carries. `timestamp_s` is the Unix time of this attempt, so `webhook-timestamp` and
/// `webhook-signature` change on each retry.
pub fn headers(id: Uuid, timestamp_s: i64, body: &[u8], secrets: &Secrets) -> [(&'static str, String); 6] {
    let id = id.to_string();
    let signatures = standard_signatures(secrets.iter(), &id, timestamp_s, body);
    [
        (CONTENT_TYPE, APPLICATION_JSON.into()),
        (X_SIGNATURE, x_signature(&secrets.primary, body)),
        (X_WEBHOOK_ID, id.clone()),
        (WEBHOOK_ID, id),
        (WEBHOOK_TIMESTAMP, timestamp_s.to_string()),
        (WEBHOOK_SIGNATURE, signatures),
    ]
}

/// Why a custom header is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// Not a name that HTTP allows, or longer than [`HEADER_NAME_BYTES_MAX`].
    #[error("a header name must have 1 to {HEADER_NAME_BYTES_MAX} characters from letters, digits and !#$%&'*+-.^_`|~")]
    Name,
    /// The delivery sets this header itself.
    #[error("the header {0} is set by the delivery itself and cannot be overridden")]
    Reserved(String),
    /// A control character or one outside ASCII.
    #[error("the value of the header {0} must consist of printable ASCII characters (no line breaks)")]
    ValueCharacters(String),
    /// Longer than [`HEADER_VALUE_BYTES_MAX`].
    #[error("the value of the header {0} has more than {HEADER_VALUE_BYTES_MAX} bytes")]
    ValueTooLong(String),
    /// HTTP strips spaces at the ends.
    #[error("the value of the header {0} begins or ends with a space")]
    ValueOuterSpace(String),
}

/// Whether this name is unavailable for custom headers. Ignores case.
pub fn is_reserved_header(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    RESERVED.contains(&name.as_str()) || RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Validates a custom header. Call this when saving an endpoint, because an invalid header would fail every delivery.
///
/// ```
/// use surehook_webhook::envelope::check_custom_header;
/// assert!(check_custom_header("Authorization", "Bearer 6f2c").is_ok());
/// assert!(check_custom_header("Host", "elsewhere.example").is_err());
/// assert!(check_custom_header("X-Team", "a\r\nX-Signature: b").is_err());
/// ```
pub fn check_custom_header(name: &str, value: &str) -> Result<(), HeaderError> {
    check_header(name, value, is_reserved_header(name))
}

/// Like [`check_custom_header`], but reserves only HTTP's own headers and those that the endpoint format sends.
///
/// ```
/// use surehook_webhook::envelope::check_custom_header_for;
/// assert!(check_custom_header_for("native", "X-GitHub-Event", "push").is_ok());
/// assert!(check_custom_header_for("github", "X-GitHub-Event", "push").is_err());
/// ```
pub fn check_custom_header_for(format: &str, name: &str, value: &str) -> Result<(), HeaderError> {
    let lowercase = name.to_ascii_lowercase();
    let in_every_format = lowercase != IDEMPOTENCY_KEY && RESERVED.contains(&lowercase.as_str());
    check_header(name, value, in_every_format || Forge::from_format(format).is_some_and(|forge| forge.sends(name)))
}

fn check_header(name: &str, value: &str, is_reserved: bool) -> Result<(), HeaderError> {
    if name.is_empty() || name.len() > HEADER_NAME_BYTES_MAX || !name.bytes().all(is_token_character) {
        return Err(HeaderError::Name);
    }
    if is_reserved {
        return Err(HeaderError::Reserved(name.into()));
    }
    if value.len() > HEADER_VALUE_BYTES_MAX {
        return Err(HeaderError::ValueTooLong(name.into()));
    }
    if !value.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        return Err(HeaderError::ValueCharacters(name.into()));
    }
    if value.starts_with(' ') || value.ends_with(' ') {
        return Err(HeaderError::ValueOuterSpace(name.into()));
    }
    Ok(())
}

/// `tchar` of RFC 9110, section 5.6.2.
fn is_token_character(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_and_reserved_headers() {
        let name = || "X-Team".to_owned();
        for value in ["a\rb", "a\nb", "a\r\nX-Evil: 1", "nul\0", "del\x7f", "caf\u{e9}", "tab\t"] {
            assert_eq!(check_custom_header("X-Team", value), Err(HeaderError::ValueCharacters(name())), "{value:?}");
        }
        let huge = "x".repeat(64 * 1024);
        assert_eq!(check_custom_header("X-Team", &huge), Err(HeaderError::ValueTooLong(name())));
        assert_eq!(check_custom_header("X-Team", " x"), Err(HeaderError::ValueOuterSpace(name())));
        for bad in ["", "X Team", "X-Team:", "X\r\nTeam", "Tëam", "X\0", "(x)", &huge] {
            assert_eq!(check_custom_header(bad, "v"), Err(HeaderError::Name), "{bad:?}");
        }
        for reserved in RESERVED.iter().copied().chain(["X-Hub-Signature-256", "X-GitHub-Event", "Webhook-Anything"]) {
            for case in [reserved.to_owned(), reserved.to_uppercase()] {
                assert_eq!(check_custom_header(&case, "evil"), Err(HeaderError::Reserved(case.clone())));
            }
        }
        assert_eq!(check_custom_header("X-Team", ""), Ok(()));
        assert_eq!(check_custom_header("Authorization", "Basic dTpw"), Ok(()));
    }
}
