//! Describes the destination of a redirect for error messages, which reach logs and alerts.

use http::{HeaderMap, StatusCode, header};

const LOCATION_CHARS_MAX: usize = 500;

/// The `Location` of a 3xx response, without credentials, query or fragment.
pub(super) fn location(status: StatusCode, headers: &HeaderMap) -> Option<String> {
    let value = headers.get(header::LOCATION).filter(|_| status.is_redirection())?;
    let text = String::from_utf8_lossy(value.as_bytes());
    let (url, rest) = text.split_at(text.find(['?', '#']).unwrap_or(text.len()));
    let masked = without_credentials(url) + if rest.starts_with('?') { "?***" } else { "" };
    Some(masked.chars().filter(|c| !c.is_control()).take(LOCATION_CHARS_MAX).collect())
}

/// Unlike an endpoint's URL, a location may lack the scheme.
fn without_credentials(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("//") else { return url.to_owned() };
    let at = rest.split('/').next().and_then(|authority| authority.rfind('@'));
    format!("{scheme}//{}", at.map_or(rest, |at| &rest[at + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_masked_and_bounded() {
        let long = "a".repeat(600);
        for (received, masked) in [
            ("https://user:pw@example.com/@a?token=1#b", "https://example.com/@a?***"),
            ("//user:pw@example.com/", "//example.com/"),
            ("/hook/#a?b", "/hook/"),
            (&long, &long[..500]),
        ] {
            let headers = HeaderMap::from_iter([(header::LOCATION, received.parse().unwrap())]);
            assert_eq!(location(StatusCode::MOVED_PERMANENTLY, &headers).as_deref(), Some(masked));
            assert_eq!(location(StatusCode::CREATED, &headers), None);
        }
    }
}
