//! The one rule by which bytes of unknown encoding become the text of a payload.
//!
//! Bytes are read as UTF-8, and invalid sequences become U+FFFD. A commit that names its encoding is converted first, as
//! `git log` converts it. NUL stays, as `\u0000` in JSON.

use std::borrow::Cow;

/// Converts text from the encoding that a commit header names. Returns `None` if the WHATWG standard has no such label, or
/// the bytes are not valid in that encoding; git then uses the bytes as they are.
pub fn convert(label: &[u8], bytes: &[u8]) -> Option<String> {
    // The headers of a commit are ASCII, so it cannot really be UTF-16. The output encoding of that is UTF-8.
    let encoding = encoding_rs::Encoding::for_label(label)?.output_encoding();
    encoding.decode_without_bom_handling_and_without_replacement(bytes).map(Cow::into_owned)
}

/// The text of bytes that name no encoding.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Truncates text to `bytes_max` at a character boundary. Also returns whether anything was cut.
pub fn shortened(text: &str, bytes_max: usize) -> (&str, bool) {
    (&text[..text.floor_char_boundary(bytes_max)], text.len() > bytes_max)
}

/// Whether this is a C0, C1 or bidirectional control, or a Unicode line or paragraph separator.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Writes controls other than tabs and line ends as `\uXXXX`. That is JSON's notation, so JSON keeps its value.
pub fn escape_controls(text: &str) -> String {
    escape_controls_unless(text, |_| false)
}

/// Like [`escape_controls`], but keeps a control if `keep` accepts the text that it begins.
pub(crate) fn escape_controls_unless(text: &str, keep: impl Fn(&str) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        if !is_control(c) || matches!(c, '\n' | '\t') || text[at..].starts_with("\r\n") || keep(&text[at..]) {
            escaped.push(c);
        } else {
            escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_decoded_in_their_declared_encoding() {
        assert_eq!(text(b"caf\xc3\xa9"), "café");
        assert_eq!(text(b"caf\xe9\xff\0"), "caf\u{fffd}\u{fffd}\0");
        assert_eq!(text(b"\xed\xa0\x80"), "\u{fffd}\u{fffd}\u{fffd}");
        assert_eq!(convert(b"ISO-8859-1", b"\xe9ric").as_deref(), Some("éric"));
        assert_eq!(convert(b"ISO_8859-15", b"\xa4").as_deref(), Some("€"));
        assert_eq!(convert(b"cp1252", b"\x93x\x94").as_deref(), Some("“x”"));
        assert_eq!(convert(b"UTF-16", b"tree").as_deref(), Some("tree"));
        assert_eq!(convert(b"klingon", b"\xe9"), None);
    }

    #[test]
    fn text_is_cut_between_characters() {
        assert_eq!(shortened("aé", 3), ("aé", false));
        assert_eq!(shortened("aé", 2), ("a", true));
        assert_eq!(shortened("é", 0), ("", true));
    }
}
