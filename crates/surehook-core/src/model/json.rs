//! Works on JSON as text, because parsing it into a `serde_json::Value` rounds numbers.

use std::fmt;

use base64::Engine as _;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

/// The deepest nesting that serde_json reads.
const DEPTH_MAX: usize = 127;

/// A JSON value that keeps the spelling of its numbers and the order of its fields. `{:#}` indents it.
#[derive(Clone, Debug, Deserialize)]
#[serde(transparent)]
pub struct Document(Box<RawValue>);

impl Document {
    /// `None` if the bytes are not JSON that other parsers can be expected to read.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let raw: &RawValue = serde_json::from_slice(bytes).ok()?;
        let mut compact = String::with_capacity(bytes.len());
        let mut depth = 0;
        for token in tokens(raw.get()).filter(|token| !token.trim_ascii().is_empty()) {
            depth = depth_after(depth, token);
            if depth > DEPTH_MAX || has_lone_surrogate(token) {
                return None;
            }
            compact.push_str(token);
        }
        RawValue::from_string(compact).ok().map(Self)
    }

    /// The JSON in `bytes`, or else a string with their base64 encoding.
    pub fn or_base64(bytes: &[u8]) -> Self {
        Self::parse(bytes).unwrap_or_else(|| {
            // A string that grows could take twice the memory.
            let mut quoted = String::with_capacity(bytes.len().div_ceil(3) * 4 + 2);
            quoted.push('"');
            base64::engine::general_purpose::STANDARD.encode_string(bytes, &mut quoted);
            quoted.push('"');
            Self(RawValue::from_string(quoted).unwrap_or_default())
        })
    }

    pub fn as_str(&self) -> &str {
        self.0.get()
    }
}

impl Serialize for Document {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        super::outline::serialize_document(&self.0, serializer)
    }
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() { f.write_str(&indent(self.as_str())) } else { f.write_str(self.as_str()) }
    }
}

/// Lays out compact JSON as `serde_json::to_string_pretty` does.
pub fn indent(json: &str) -> String {
    let mut text = String::new();
    let mut depth = 0;
    let mut previous = "";
    for token in tokens(json) {
        let is_first = matches!(previous, "[" | "{");
        let is_end = matches!(token, "]" | "}");
        if is_first != is_end || previous == "," {
            text.push('\n');
            text.push_str(&"  ".repeat(if is_end { depth_after(depth, token) } else { depth }));
        }
        text.push_str(if token == ":" { ": " } else { token });
        depth = depth_after(depth, token);
        previous = token;
    }
    text
}

/// Checks a valid token without decoding it, because a string can have megabytes.
fn has_lone_surrogate(mut token: &str) -> bool {
    let leading_code = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    while let Some(start) = token.find('\\') {
        let escape = &token[start..];
        let length = match (leading_code(escape), escape.get(6..).and_then(leading_code)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => 12,
            (Some(0xd800..=0xdfff), _) => return true,
            _ => 2,
        };
        token = escape.get(length..).unwrap_or_default();
    }
    false
}

fn depth_after(depth: usize, token: &str) -> usize {
    match token {
        "[" | "{" => depth + 1,
        "]" | "}" => depth.saturating_sub(1),
        _ => depth,
    }
}

/// Splits JSON into strings, runs of the characters of a number or keyword, and single other characters.
pub fn tokens(mut json: &str) -> impl Iterator<Item = &str> {
    let is_word = |character: char| character.is_ascii_alphanumeric() || matches!(character, '.' | '+' | '-');
    std::iter::from_fn(move || {
        let length = match json.chars().next()? {
            '"' => {
                let mut is_escaped = true;
                let is_end = |byte: u8| {
                    let is_end = byte == b'"' && !is_escaped;
                    is_escaped = byte == b'\\' && !is_escaped;
                    is_end
                };
                json.bytes().position(is_end).map_or(json.len(), |end| end + 1)
            }
            first if is_word(first) => json.find(|character| !is_word(character)).unwrap_or(json.len()),
            other => other.len_utf8(),
        };
        let (token, rest) = json.split_at(length);
        json = rest;
        Some(token)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lone_surrogates_are_found_as_the_parser_finds_them() {
        for text in [
            r"\ud83d\ude00",
            r"\ud83d",
            r"\ude00\ud83d",
            r"\ud83dx\ude00",
            r"\\ud83d",
            r"\\\ud83d",
            r"\u00e9é\n",
            r"\ud83d\u0041",
        ] {
            let token = format!("\"{text}\"");
            assert_eq!(has_lone_surrogate(&token), serde_json::from_str::<String>(&token).is_err(), "{text}");
        }
    }
}
