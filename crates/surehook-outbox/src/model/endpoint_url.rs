//! Validates an endpoint's name and URL.

use url::{Host, Url};

use super::invalid_setting::{InvalidReason, InvalidSetting, invalid};
use super::ranges::AddressRanges;
use super::{credentials, mask};

/// The URL prefix of an in-process subscriber's endpoint. Its name follows.
pub const SUBSCRIBER_SCHEME: &str = "subscriber:";

/// Validates the name of an endpoint or a subscriber.
#[doc(hidden)]
pub fn check_name(name: &str) -> Result<(), InvalidSetting> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let good = name.len() <= 100 && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(allowed);
    if good {
        Ok(())
    } else {
        Err(invalid(
            "name",
            format!(
                "{name:?} is not a valid name: use up to 100 characters of A-Z a-z 0-9 . _ -, starting with a letter or digit"
            ),
        ))
    }
}

/// Validates and normalizes a webhook URL, including numeric address forms (`0x7f.1`, `127.1`, `2130706433`). The
/// addresses of a host name are checked later, on every connect. A private address must be in `ranges`, unless
/// `allow_private` is set.
pub(super) fn parse_url(url: &str, allow_private: bool, ranges: &AddressRanges) -> Result<Url, InvalidSetting> {
    let fault = |problem: String| invalid("url", problem);
    let url = url.trim();
    let masked = mask::url(&credentials::redact(url));
    if url.contains(|c: char| c.is_ascii_control() || c.is_whitespace()) {
        return Err(fault("it contains white space or control characters".into()));
    }
    let wrong_scheme = || fault(format!("{masked:?} must begin with http:// or https://"));
    let parsed = Url::parse(url).map_err(|error| match error {
        url::ParseError::RelativeUrlWithoutBase => wrong_scheme(),
        _ => fault(format!("{masked:?} is not a valid URL: {error}")),
    })?;
    if let Some(name) = subscriber_name(url) {
        check_name(name).map_err(|error| fault(format!("subscriber {}", error.problem)))?;
        return Ok(parsed);
    }
    if !matches!(parsed.scheme(), "http" | "https") {
        return Err(wrong_scheme());
    }
    if parsed.fragment().is_some() {
        return Err(fault("it contains a fragment (#…), which is never sent".into()));
    }
    if parsed.port() == Some(0) {
        return Err(fault("port 0 is not a valid destination".into()));
    }
    if parsed.as_str().len() > 2048 {
        return Err(fault("it is longer than 2048 bytes".into()));
    }
    let private = match parsed.host() {
        None => return Err(fault(format!("{masked:?} has no host"))),
        Some(Host::Ipv4(address)) => (!ranges.permits(address.into())).then(|| address.to_string()),
        Some(Host::Ipv6(address)) => (!ranges.permits(address.into())).then(|| address.to_string()),
        Some(Host::Domain(name)) => {
            let name = name.trim_end_matches('.').to_ascii_lowercase();
            let is_loopback = name == "localhost" || name.ends_with(".localhost");
            (is_loopback && !ranges.contains(std::net::Ipv4Addr::LOCALHOST.into())).then_some(name)
        }
    };
    match private {
        Some(host) if !allow_private => Err(InvalidReason::PrivateAddress(host).into()),
        _ => Ok(parsed),
    }
}

/// The subscriber's name in a URL, or `None` for an HTTP endpoint.
pub(crate) fn subscriber_name(url: &str) -> Option<&str> {
    url.strip_prefix(SUBSCRIBER_SCHEME)
}
