//! Hides credentials in URLs and headers before they are displayed.

use surehook_outbox::model::mask;
pub use surehook_outbox::model::mask::HIDDEN;

/// A word of this length that contains a digit may be a credential.
const SECRET_CHARS_MIN: usize = 16;
/// The word after one that contains any of these may be a credential.
const SECRET_LABELS: [&str; 6] = ["token", "secret", "password", "key", "bearer", "basic"];

/// Whether credentials are displayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mask {
    Hide,
    Reveal,
}

impl Mask {
    /// Hides the parts of a URL that may be credentials.
    pub fn url(self, url: &str) -> String {
        if self == Self::Reveal { url.to_owned() } else { mask::url(url) }
    }

    /// Like [`Self::url`], for a path and query that are sent to the host of `url`.
    pub fn path_at(self, url: &str, path: &str) -> String {
        let origin = url.split('/').take(3).collect::<Vec<_>>().join("/");
        self.url(&format!("{origin}{path}")).trim_start_matches(&self.url(&origin)).to_owned()
    }

    /// Hides the value of a request header, unless the header is known to be harmless.
    pub fn header<'a>(self, name: &str, value: &'a str) -> &'a str {
        if self == Self::Reveal || mask::is_public_header(name) { value } else { HIDDEN }
    }

    /// Applies [`Self::url`] to every URL in a text, such as an error message.
    pub fn text(self, text: &str) -> String {
        let ends_word = |c: char| c.is_whitespace() || "\"<>".contains(c);
        let hide = |word: &str| {
            let url = word.trim_end_matches(|c| ends_word(c) || ".,;:)'".contains(c));
            if url.contains("://") { self.url(url) + &word[url.len()..] } else { word.to_owned() }
        };
        text.split_inclusive(ends_word).map(hide).collect()
    }
}

/// The body of a response on one line, for a third party. Anything that resembles a credential is hidden.
pub(crate) fn response(body: &str) -> String {
    let words = body.split(|character: char| character.is_whitespace() || character.is_control());
    let line = Mask::Hide.text(&words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" "));
    let is_separator = |character: char| !character.is_alphanumeric() && !"_-+/".contains(character);
    let mut masked = String::new();
    let mut follows_label = false;
    for part in line.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        let is_opaque = word.len() >= SECRET_CHARS_MIN && word.bytes().any(|byte| byte.is_ascii_digit());
        masked += if !word.is_empty() && (follows_label || is_opaque) { HIDDEN } else { word };
        masked += &part[word.len()..];
        if !word.is_empty() {
            follows_label = SECRET_LABELS.iter().any(|label| word.to_lowercase().contains(label));
        }
    }
    masked
}

/// Whether a value is a URL, or Git's short form `USER@HOST:PATH`.
pub fn is_url(value: &str) -> bool {
    let is_server = |server: &str| server.contains('@') && !server.contains('/');
    value.contains("://") || value.split_once(':').is_some_and(|(server, _)| is_server(server))
}

/// Prepares a rejected value for an error message. It may be a URL in the wrong place, with or without a scheme.
pub fn argument(value: &str) -> String {
    if value.contains("://") {
        return mask::url(value);
    }
    match value.rsplit_once('@') {
        Some((userinfo, location)) if userinfo.contains(':') => format!("{HIDDEN}@{location}"),
        _ => value.to_owned(),
    }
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
