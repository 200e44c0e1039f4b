//! The destination of a redirect, masked for error messages, which reach logs and alerts.

use http::{HeaderMap, StatusCode, header};

const LOCATION_CHARS_MAX: usize = 500;

/// The `Location` of a 3xx response, without credentials, query or fragment.
pub(crate) fn location(status: StatusCode, headers: &HeaderMap) -> Option<String> {
    let value = headers.get(header::LOCATION).filter(|_| status.is_redirection())?;
    Some(masked(&String::from_utf8_lossy(value.as_bytes())))
}

/// Like `location`, for a recorded attempt. `headers` has one `name: value` in each line.
pub fn recorded_location(status_code: Option<i32>, headers: Option<&[u8]>, error: &str) -> Option<String> {
    if !matches!(status_code, Some(300..=399)) {
        return None;
    }
    let headers = String::from_utf8_lossy(headers.unwrap_or_default());
    let header = headers.lines().find_map(|line| line.strip_prefix("location: "));
    header.map(masked).or_else(|| location_in_released_wording(error))
}

/// Reads an error as 0.3.0 words it, for an attempt whose headers were never stored or have expired. Do not change this.
fn location_in_released_wording(error: &str) -> Option<String> {
    let (_, rest) = error.split_once("(Location: ")?;
    Some(rest.rsplit_once(')')?.0.to_owned())
}

fn masked(location: &str) -> String {
    let (url, rest) = location.split_at(location.find(['?', '#']).unwrap_or(location.len()));
    let masked = without_credentials(url) + if rest.starts_with('?') { "?***" } else { "" };
    masked.chars().filter(|c| !c.is_control()).take(LOCATION_CHARS_MAX).collect()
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

    #[test]
    fn a_recorded_location_is_read_from_the_headers_or_else_from_the_released_wording() {
        for (status, headers, error, expected) in [
            (301, Some("content-location: /a\nlocation: /b\n"), "any wording", Some("/b")),
            (308, Some("location: https://***@ci.test/new?key=***#***\n"), "", Some("https://ci.test/new?***")),
            (301, None, "HTTP 301 (Location: /hook(2)/)", Some("/hook(2)/")),
            (301, Some("server: nginx\n"), "HTTP 301", None),
            (503, Some("location: /status\n"), "HTTP 503", None),
        ] {
            let found = recorded_location(Some(status), headers.map(str::as_bytes), error);
            assert_eq!(found.as_deref(), expected, "{status} {headers:?} {error}");
        }
    }
}
