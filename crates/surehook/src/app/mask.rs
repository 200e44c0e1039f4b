//! Hides credentials in URLs and headers before they are displayed.

/// Replaces a hidden value.
pub(crate) const HIDDEN: &str = "***";

/// A path segment of at least this length may be a token.
const TOKEN_CHARS_MIN: usize = 20;

/// Headers that never carry a credential.
const PUBLIC_HEADERS: &[&str] =
    &["accept", "content-length", "content-type", "host", "user-agent", "webhook-id", "webhook-timestamp"];

/// Whether credentials are displayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mask {
    Hide,
    Reveal,
}

impl Mask {
    /// Hides userinfo, query values, the fragment, and path segments that look like tokens, as in Slack and Discord URLs.
    /// Also accepts relative and malformed URLs.
    pub(crate) fn url(self, url: &str) -> String {
        if self == Self::Reveal {
            return url.to_owned();
        }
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

    /// Like [`Self::url`], for a path and query that are sent to the host of `url`.
    pub(crate) fn path_at(self, url: &str, path: &str) -> String {
        let origin = url.split('/').take(3).collect::<Vec<_>>().join("/");
        self.url(&format!("{origin}{path}")).trim_start_matches(&self.url(&origin)).to_owned()
    }

    /// Hides the value of a request header, unless the header is known to be harmless.
    pub(crate) fn header<'a>(self, name: &str, value: &'a str) -> &'a str {
        let is_public = PUBLIC_HEADERS.iter().any(|public| name.eq_ignore_ascii_case(public));
        if self == Self::Reveal || is_public { value } else { HIDDEN }
    }

    /// Applies [`Self::url`] to every URL in a text, such as an error message.
    pub(crate) fn text(self, text: &str) -> String {
        let ends_word = |c: char| c.is_whitespace() || "\"<>".contains(c);
        let hide = |word: &str| {
            let url = word.trim_end_matches(|c| ends_word(c) || ".,;:)'".contains(c));
            if url.contains("://") { self.url(url) + &word[url.len()..] } else { word.to_owned() }
        };
        text.split_inclusive(ends_word).map(hide).collect()
    }
}

fn hide_query(query: &str) -> String {
    let hide = |pair: &str| match pair.split_once('=') {
        // A value of padding alone means that the whole pair is a base64 token.
        Some((name, value)) if !value.trim_matches('=').is_empty() => format!("{name}={HIDDEN}"),
        _ => HIDDEN.to_owned(),
    };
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_in_urls_are_hidden() {
        for (url, masked) in [
            ("http://ci.test:8080/hook", "http://ci.test:8080/hook"),
            ("https://bot:p@ss@ci.test?token=a=b&bare#key", "https://***@ci.test?token=***&***#***"),
            ("https://ci.test/generic-webhook-trigger/invoke", "https://ci.test/generic-webhook-trigger/invoke"),
            ("https://hooks.chat.test/services/T01/B02/abc", "https://hooks.chat.test/services/***/***/***"),
            ("https://chat.test/api/webhooks/12/aB3dEfGh-jKlMnOpQrStUv", "https://chat.test/api/webhooks/12/***"),
            ("/login?next=x&c2VjcmV0==", "/login?next=***&***"),
            ("subscriber:search", "subscriber:search"),
        ] {
            assert_eq!(Mask::Hide.url(url), masked);
            assert_eq!(Mask::Reveal.url(url), url);
        }
    }

    #[test]
    fn headers_and_urls_in_messages_are_hidden() {
        assert_eq!(Mask::Hide.path_at("https://hooks.chat.test/", "/catch/k?a=b"), "/catch/***?a=***");
        assert_eq!(Mask::Hide.header("X-Api-Key", "k"), HIDDEN);
        assert_eq!(Mask::Hide.header("Content-Type", "text/plain"), "text/plain");
        assert_eq!(Mask::Reveal.header("X-Api-Key", "k"), "k");
        assert_eq!(Mask::Hide.text("Moved (to https://a.test/?k=v). Why?"), "Moved (to https://a.test/?k=***). Why?");
    }
}
