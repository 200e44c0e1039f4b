//! Recognizes and hides the credentials in URLs and headers.

use super::credentials;

/// Replaces a hidden value.
pub const HIDDEN: &str = "***";

/// A path segment of at least this length may be a token.
const TOKEN_CHARS_MIN: usize = 20;

/// The limit of `endpoints.url`, which hiding many short values can exceed.
const URL_BYTES_MAX: usize = 2048;

/// Headers that never carry a credential.
const PUBLIC_HEADERS: &[&str] =
    &["accept", "content-length", "content-type", "host", "user-agent", "webhook-id", "webhook-timestamp"];

/// Hides userinfo, query values, the fragment, and path segments that look like tokens, as in Slack and Discord URLs.
/// Also accepts relative and malformed URLs.
pub fn url(url: &str) -> String {
    let (url, fragment) = url.split_once('#').map_or((url, String::new()), |(url, _)| (url, format!("#{HIDDEN}")));
    let (url, query) = url.split_once('?').map_or((url, String::new()), |(url, query)| (url, hide_query(query)));
    let Some((scheme, rest)) = url.split_once("://") else {
        return format!("{}{query}{fragment}", hide_path("", url));
    };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (userinfo, host) =
        authority.rsplit_once('@').map_or((String::new(), authority), |(_, host)| (format!("{HIDDEN}@"), host));
    format!("{scheme}://{userinfo}{host}{}{query}{fragment}", hide_path(host, path))
}

/// The path segments and query values that [`url()`] hides.
pub fn hidden_parts(text: &str) -> Vec<&str> {
    let (path, query) = text.split_once('?').unwrap_or((text, ""));
    let masked = url(path);
    let segments = path.split('/').zip(masked.split('/')).filter(|(_, shown)| *shown == HIDDEN).map(|(real, _)| real);
    let values = query.split('&').map(|pair| named_value(pair).map_or(pair, |(_, value)| value));
    segments.chain(values).filter(|part| !part.is_empty()).collect()
}

/// Whether a request header never carries a credential.
pub fn is_public_header(name: &str) -> bool {
    PUBLIC_HEADERS.iter().any(|public| name.eq_ignore_ascii_case(public))
}

/// Like [`url()`], but the result is a valid value of `endpoints.url`.
pub(crate) fn stored_url(text: &str) -> String {
    if !text.starts_with("http") {
        return text.to_owned();
    }
    let hidden = url(&credentials::split(text).0);
    if hidden.len() <= URL_BYTES_MAX { hidden } else { origin_only(text) }
}

/// Hides the whole path and query, since any part of them can be a credential.
pub(crate) fn origin_only(url: &str) -> String {
    let (url, _) = credentials::split(url);
    let Some((scheme, rest)) = url.split_once("://") else { return url };
    let (host, path) = rest.split_once(['/', '?', '#']).unwrap_or((rest, ""));
    format!("{scheme}://{host}/{}", if path.is_empty() { "" } else { HIDDEN })
}

/// A value of padding alone means that the whole pair is a base64 token.
fn named_value(pair: &str) -> Option<(&str, &str)> {
    pair.split_once('=').filter(|(_, value)| !value.trim_matches('=').is_empty())
}

fn hide_query(query: &str) -> String {
    let hide = |pair: &str| named_value(pair).map_or(HIDDEN.to_owned(), |(name, _)| format!("{name}={HIDDEN}"));
    format!("?{}", query.split('&').map(hide).collect::<Vec<_>>().join("&"))
}

fn hide_path(host: &str, path: &str) -> String {
    // On hosts such as hooks.slack.com and hooks.zapier.com, even short segments are part of the credential.
    let is_hook_service = host.starts_with("hooks.");
    let segments = path.split('/').enumerate().map(|(index, segment)| {
        if looks_like_token(segment) || (is_hook_service && index > 1 && !segment.is_empty()) {
            HIDDEN
        } else {
            segment
        }
    });
    segments.collect::<Vec<_>>().join("/")
}

/// Long, and not lowercase words with separators, such as `generic-webhook-trigger`.
fn looks_like_token(segment: &str) -> bool {
    let is_word = |word: &str| word.len() < TOKEN_CHARS_MIN && word.bytes().all(|byte| byte.is_ascii_lowercase());
    segment.len() >= TOKEN_CHARS_MIN && !segment.split(['-', '_', '.', ':']).all(is_word)
}
