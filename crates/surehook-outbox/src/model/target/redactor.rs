//! Removes an endpoint's credentials from its responses. Error pages and redirects often repeat parts of the request, and
//! responses are stored, logged and displayed.

use std::cmp::Reverse;

use secrecy::{ExposeSecret as _, SecretString};

use crate::model::credentials;
use crate::model::endpoint::Endpoint;
use crate::model::mask::{self, HIDDEN};

/// Shorter values would match ordinary text.
const SECRET_BYTES_MIN: usize = 8;

/// Each JSON and HTML encoder has its own escapes for these characters.
const ESCAPED: [char; 8] = ['"', '\'', '\\', '&', '<', '>', '+', '='];

/// The values to hide, longest first, because one may contain another.
#[derive(Clone, Debug, Default)]
pub(crate) struct Redactor(Vec<SecretString>);

impl Redactor {
    pub(super) fn new(endpoint: &Endpoint) -> Self {
        let mut redactor = Self::default();
        let (url, in_url) = credentials::split(&endpoint.url);
        redactor.add(mask::hidden_parts(&url));
        redactor.add(endpoint.secrets().iter().flatten().map(surehook_webhook::Secret::expose_text));
        for (_, value) in endpoint.headers.iter().filter(|(name, _)| !mask::is_public_header(name)) {
            // The last word is the token of a scheme such as Bearer.
            redactor.add(value.rsplit(' ').take(1).chain([value.as_str()]));
        }
        if let Some(userinfo) = in_url.as_ref().or(endpoint.url_credentials.as_ref()) {
            redactor.add(userinfo.expose_secret().splitn(2, ':'));
            redactor.add(credentials::basic_auth(userinfo).strip_prefix("Basic "));
        }
        redactor
    }

    /// Also adds the forms in which URLs and JSON repeat a value, and its parts between characters that may be escaped.
    pub(super) fn add<'a>(&mut self, values: impl IntoIterator<Item = &'a str>) {
        for value in values {
            let decoded = percent_encoding::percent_decode_str(value).decode_utf8_lossy().into_owned();
            let encoded: String = url::form_urlencoded::byte_serialize(value.as_bytes()).collect();
            if decoded.len() >= SECRET_BYTES_MIN {
                let mut forms =
                    std::collections::BTreeSet::from([value.to_owned(), decoded, encoded, value.replace('/', "\\/")]);
                forms.extend(value.split(ESCAPED).filter(|part| part.len() >= SECRET_BYTES_MIN).map(String::from));
                self.0.extend(forms.into_iter().map(SecretString::from));
            }
        }
        self.0.sort_by_key(|secret| Reverse(secret.expose_secret().len()));
    }

    pub(crate) fn text(&self, text: String) -> String {
        self.0.iter().fold(text, |text, secret| {
            if text.contains(secret.expose_secret()) { text.replace(secret.expose_secret(), HIDDEN) } else { text }
        })
    }

    /// Redacts a response body. An incomplete one can end in the middle of a credential.
    pub(crate) fn body(&self, mut body: Vec<u8>, is_whole: bool) -> Vec<u8> {
        let secrets = self.0.iter().map(|secret| secret.expose_secret().as_bytes());
        let prefixes = secrets.flat_map(|secret| (SECRET_BYTES_MIN..secret.len()).map(move |length| &secret[..length]));
        if !is_whole && let Some(length) = prefixes.filter(|prefix| body.ends_with(prefix)).map(<[u8]>::len).max() {
            body.truncate(body.len() - length);
            body.extend_from_slice(HIDDEN.as_bytes());
        }
        self.bytes(body)
    }

    /// Keeps bytes that are not UTF-8.
    fn bytes(&self, bytes: Vec<u8>) -> Vec<u8> {
        let mixed = match String::from_utf8(bytes) {
            Ok(text) => return self.text(text).into_bytes(),
            Err(error) => error.into_bytes(),
        };
        let chunks = mixed.utf8_chunks();
        chunks.flat_map(|chunk| [self.text(chunk.valid().to_owned()).as_bytes(), chunk.invalid()].concat()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_credentials_are_hidden() {
        let mut redactor = Redactor::default();
        redactor.add(mask::hidden_parts("https://ci.test/generic-webhook-trigger?job=app&token=abcd%2Fefgh"));
        let redacted = redactor.bytes(b"\xff/generic-webhook-trigger?job=app&token=abcd%2Fefgh: abcd/efgh".to_vec());
        assert_eq!(redacted, b"\xff/generic-webhook-trigger?job=app&token=***: ***");
    }
}
