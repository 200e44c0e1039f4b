//! The one rule by which bytes of unknown encoding become the text of a payload.
//!
//! Bytes are read as UTF-8, and invalid sequences become U+FFFD. A commit that names its encoding is converted first, as
//! `git log` converts it. NUL stays, as `\u0000` in JSON.

/// UTF-8 and the Latin encodings. Commits can also be in any other encoding that `encoding_rs` knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8, also used for unknown encodings.
    Utf8,
    /// ISO-8859-1: each byte is the character of that number.
    Latin1,
    /// ISO-8859-15: Latin-1 with the euro sign and seven others.
    Latin9,
    /// Windows code page 1252: Latin-1 with characters in place of the upper controls.
    Windows1252,
}

impl Encoding {
    /// The encoding that the header of a commit names.
    pub fn named(name: &[u8]) -> Self {
        let name = String::from_utf8_lossy(name).trim().to_ascii_lowercase().replace(['_', ' '], "-");
        match name.as_str() {
            "iso-8859-1" | "iso8859-1" | "latin1" | "latin-1" | "l1" => Self::Latin1,
            "iso-8859-15" | "iso8859-15" | "latin9" | "latin-9" => Self::Latin9,
            "windows-1252" | "cp1252" | "cp-1252" => Self::Windows1252,
            _ => Self::Utf8,
        }
    }

    /// The text of these bytes.
    pub fn decode(self, bytes: &[u8]) -> String {
        match self {
            Self::Utf8 => String::from_utf8_lossy(bytes).into_owned(),
            Self::Latin1 => encoding_rs::mem::decode_latin1(bytes).into_owned(),
            Self::Latin9 => encoding_rs::ISO_8859_15.decode_without_bom_handling(bytes).0.into_owned(),
            Self::Windows1252 => encoding_rs::WINDOWS_1252.decode_without_bom_handling(bytes).0.into_owned(),
        }
    }
}

/// Converts text from the encoding that a commit header names. Returns `None` if the encoding is unknown or the bytes are
/// not valid in it; git then uses the bytes as they are.
pub fn convert(label: &[u8], bytes: &[u8]) -> Option<String> {
    let label = text(label).trim().to_ascii_lowercase();
    let compact = label.replace(['-', '_', ' '], "");
    // Git takes the names that iconv knows, encoding_rs those of the web.
    let encoding = match compact.as_str() {
        "ascii" | "usascii" | "ansix3.41968" => return None,
        "cp932" | "windows932" | "shiftjis" | "sjiswin" => encoding_rs::SHIFT_JIS,
        "eucjp" | "eucjpms" | "ujis" => encoding_rs::EUC_JP,
        "iso2022jp" => encoding_rs::ISO_2022_JP,
        "cp936" | "ms936" | "windows936" | "euccn" => encoding_rs::GBK,
        "cp949" | "euckr" | "uhc" => encoding_rs::EUC_KR,
        "cp950" | "big5hkscs" => encoding_rs::BIG5,
        "cp874" | "tis620" => encoding_rs::WINDOWS_874,
        "koi8r" => encoding_rs::KOI8_R,
        "koi8u" => encoding_rs::KOI8_U,
        "latin7" => encoding_rs::ISO_8859_13,
        "latin8" => encoding_rs::ISO_8859_14,
        "latin9" => encoding_rs::ISO_8859_15,
        "latin10" | "iso885916" => encoding_rs::ISO_8859_16,
        "macroman" => encoding_rs::MACINTOSH,
        "maccyrillic" => encoding_rs::X_MAC_CYRILLIC,
        _ => [&label, &compact, &compact.replace("windows", "cp")]
            .into_iter()
            .find_map(|label| encoding_rs::Encoding::for_label(label.as_bytes()))?,
    };
    // The headers of a commit are ASCII, so it cannot really be UTF-16.
    if encoding.output_encoding() == encoding_rs::UTF_8 {
        return None;
    }
    let converted = encoding.decode_without_bom_handling_and_without_replacement(bytes)?;
    if !encoding.name().starts_with("windows-") {
        return Some(converted.into_owned());
    }
    // The web reads some ISO 8859 parts as Windows code pages, and fills the gaps of these with C1 controls. iconv does neither.
    let is_c1 = |c: char| ('\u{80}'..='\u{9f}').contains(&c);
    if compact.contains("8859") || compact.starts_with('l') {
        let originals = bytes.iter().copied().map(char::from);
        Some(originals.zip(converted.chars()).map(|(byte, c)| if is_c1(byte) { byte } else { c }).collect())
    } else {
        (!converted.contains(is_c1)).then(|| converted.into_owned())
    }
}

/// The text of bytes that name no encoding.
pub fn text(bytes: &[u8]) -> String {
    Encoding::Utf8.decode(bytes)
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
        assert_eq!(Encoding::named(b"ISO-8859-1").decode(b"\xe9ric"), "éric");
        assert_eq!(Encoding::named(b"latin1").decode(b"\xa4"), "¤");
        assert_eq!(Encoding::named(b"ISO_8859-15").decode(b"\xa4"), "€");
        assert_eq!(Encoding::named(b"cp1252").decode(b"\x93x\x94"), "“x”");
        assert_eq!(Encoding::named(b"klingon").decode(b"\xe9"), "\u{fffd}");
    }

    #[test]
    fn text_is_cut_between_characters() {
        assert_eq!(shortened("aé", 3), ("aé", false));
        assert_eq!(shortened("aé", 2), ("a", true));
        assert_eq!(shortened("é", 0), ("", true));
    }
}
