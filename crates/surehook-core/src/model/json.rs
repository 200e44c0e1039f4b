//! Works on JSON as text, because parsing it into a `serde_json::Value` rounds numbers.

use std::fmt;

use base64::Engine as _;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The deepest nesting that serde_json reads.
const DEPTH_MAX: usize = 127;

/// A JSON value that keeps the spelling of its numbers and the order of its fields. `{:#}` indents it.
#[derive(Clone, Debug, Serialize, Deserialize)]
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
            let has_lone_surrogate = token.contains("\\u") && serde_json::from_str::<String>(token).is_err();
            if depth > DEPTH_MAX || has_lone_surrogate {
                return None;
            }
            compact.push_str(token);
        }
        RawValue::from_string(compact).ok().map(Self)
    }

    /// The JSON in `bytes`, or else a string with their base64 encoding.
    pub fn or_base64(bytes: &[u8]) -> Self {
        Self::parse(bytes).unwrap_or_else(|| {
            let encoded = base64::engine::general_purpose::STANDARD.encode(bytes);
            Self(serde_json::value::to_raw_value(&encoded).unwrap_or_default())
        })
    }

    pub fn as_str(&self) -> &str {
        self.0.get()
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

/// Replaces the value of each field of compact JSON that has one of these names, at any depth.
pub fn replace_fields(json: &str, names: &[&str], mut replace: impl FnMut(&str) -> String) -> String {
    let mut text = String::with_capacity(json.len());
    let mut previous = "";
    let mut rest = tokens(json);
    while let Some(token) = rest.next() {
        text.push_str(token);
        if token == ":" && names.contains(&previous.trim_matches('"')) {
            let mut value = String::new();
            let mut depth = 0;
            for token in rest.by_ref() {
                value.push_str(token);
                depth = depth_after(depth, token);
                if depth == 0 {
                    break;
                }
            }
            text.push_str(&replace(&value));
        }
        previous = token;
    }
    text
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
