//! Collects a template's output, and escapes each value for the place where it is written.

use std::io::{self, Write};
use std::sync::Arc;

use minijinja::Value;
use minijinja::value::ValueKind;

use super::filters::{Syntax, Values};
use super::markup::{Markup, Origins};
use crate::payload::formats::url_encode;

const OUTPUT_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The construct that the output so far ends in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Outside,
    JsonString,
    JsonEscape,
    XmlTag,
    /// With its quotation mark.
    XmlAttribute(u8),
    XmlComment,
    XmlCdata,
    /// From a multipart delimiter to the next empty line.
    PartHeaders,
}

/// The final output. Values are escaped here, so text captured by `{% set %}` or `{% filter %}` is escaped exactly once.
pub(super) struct Output {
    syntax: Syntax,
    values: Arc<Values>,
    origins: Arc<Origins>,
    bytes: Vec<u8>,
    position: Position,
}

impl Output {
    pub(super) fn new(syntax: Syntax, values: Arc<Values>, origins: Arc<Origins>) -> Self {
        Self { syntax, values, origins, bytes: Vec::new(), position: Position::Outside }
    }

    pub(super) fn finish(self) -> String {
        let text = String::from_utf8_lossy(&self.bytes);
        // Newlines in values are encoded, so these come from the end of a template file.
        if self.syntax == Syntax::Url { text.trim_end_matches(['\r', '\n']).to_owned() } else { text.into_owned() }
    }

    fn append_value(&mut self, value: &Value) -> io::Result<()> {
        if let Some(markup) = self.origins.safe_markup(value).and_then(|markup| self.render_markup(&markup)) {
            return self.append(markup.as_bytes());
        }
        let text = self.values.text(value);
        let escaped = match &self.syntax {
            Syntax::Json => self.escape_json(value, text)?,
            Syntax::Url if self.values.is_encoded(value) => url_encode_once(&text),
            Syntax::Url => url_encode(&text),
            Syntax::Xml => return text.chars().try_for_each(|character| self.append_xml(character)),
            Syntax::Multipart(delimiter) if text.contains(delimiter.as_str()) => {
                return Err(io::Error::other("a value contains the multipart boundary"));
            }
            // Browsers leave the backslash, but many parsers let it escape the closing quote.
            Syntax::Multipart(_) if self.position == Position::PartHeaders => {
                text.replace('"', "%22").replace('\r', "%0D").replace('\n', "%0A").replace('\\', "%5C")
            }
            Syntax::Multipart(_) | Syntax::Text => text,
        };
        self.append(escaped.as_bytes())
    }

    /// Renders text that the template has marked as safe: its own text is markup, and each value is escaped. `None` if
    /// all of it is to be escaped like one value.
    fn render_markup(&self, markup: &Markup) -> Option<String> {
        let is_url = self.syntax == Syntax::Url;
        if !is_url && (self.position != Position::Outside || self.is_only_text(markup)) {
            return None;
        }
        let mut output = Self::new(self.syntax.clone(), Arc::clone(&self.values), Arc::clone(&self.origins));
        for (own, value) in markup.parts() {
            let own = if is_url { url_encode_once(own) } else { own.to_owned() };
            output.append(own.as_bytes()).ok()?;
            if let Some(value) = value {
                output.append_value(value).ok()?;
            }
        }
        Some(output.finish()).filter(|rendered| is_url || check_json(rendered).is_ok())
    }

    /// Whether a block only prints text. It is then a string that includes its whitespace, and `none` is empty.
    fn is_only_text(&self, markup: &Markup) -> bool {
        let is_text = |value: &Value| {
            matches!(value.kind(), ValueKind::String | ValueKind::None) && !self.values.is_encoded(value)
        };
        !markup.has_own_text() && markup.parts().filter_map(|(_, value)| value).any(is_text)
    }

    fn escape_json(&self, value: &Value, text: String) -> io::Result<String> {
        Ok(match self.position {
            Position::JsonEscape => return Err(io::Error::other("a value follows a backslash")),
            Position::JsonString => {
                let quoted = serde_json::to_string(&text)?;
                quoted[1..quoted.len() - 1].to_owned()
            }
            // The two results of `{{ "," if not loop.last }}`. Any other undefined value is an error before it gets here.
            _ if value.is_undefined() || (text.trim() == "," && self.is_after_json_value()) => text,
            _ if self.values.is_encoded(value) && check_json(&text).is_ok() => text,
            _ => self.values.numbers.respell(&serde_json::to_string(value)?),
        })
    }

    /// Whether the output ends with a complete JSON value, so that only punctuation can follow.
    fn is_after_json_value(&self) -> bool {
        self.bytes.trim_ascii_end().last().is_some_and(|last| !b"[{,:".contains(last))
    }

    fn append_xml(&mut self, character: char) -> io::Result<()> {
        let mut buffer = [0; 4];
        let escaped: &str = match (self.position, character) {
            // XML cannot express these, even as references.
            (_, '\0'..='\x08' | '\x0b' | '\x0c' | '\x0e'..='\x1f' | '\u{fffe}' | '\u{ffff}') => "\u{fffd}",
            (Position::XmlCdata, '>') if self.bytes.ends_with(b"]]") => "]]><![CDATA[>",
            (Position::XmlCdata, '\r') => "]]>&#13;<![CDATA[",
            (Position::XmlCdata, _) => character.encode_utf8(&mut buffer),
            (_, '&') => "&amp;",
            (_, '<') => "&lt;",
            (_, '>') => "&gt;",
            (_, '"') => "&quot;",
            (_, '\'') => "&#39;",
            // Parsers normalize this whitespace unless it is a reference.
            (_, '\r') => "&#13;",
            (Position::XmlTag | Position::XmlAttribute(_), '\n') => "&#10;",
            (Position::XmlTag | Position::XmlAttribute(_), '\t') => "&#9;",
            (Position::XmlTag, ' ') => "&#32;",
            (Position::XmlComment, '-') => "&#45;",
            _ => character.encode_utf8(&mut buffer),
        };
        self.append(escaped.as_bytes())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.bytes.len() + bytes.len() > OUTPUT_BYTES_MAX {
            return Err(io::Error::other(format!("the output is longer than {OUTPUT_BYTES_MAX} bytes")));
        }
        for &byte in bytes {
            self.bytes.push(byte);
            self.position = match &self.syntax {
                Syntax::Xml => self.after_xml(byte),
                Syntax::Multipart(delimiter) => self.after_multipart(delimiter),
                Syntax::Json | Syntax::Url | Syntax::Text => self.after_json(byte),
            };
        }
        Ok(())
    }

    fn after_json(&self, byte: u8) -> Position {
        match (self.position, byte) {
            (Position::Outside, b'"') | (Position::JsonEscape, _) => Position::JsonString,
            (Position::JsonString, b'"') => Position::Outside,
            (Position::JsonString, b'\\') => Position::JsonEscape,
            (position, _) => position,
        }
    }

    fn after_multipart(&self, delimiter: &str) -> Position {
        match self.bytes.strip_suffix(delimiter.as_bytes()) {
            Some([] | [.., b'\n']) => Position::PartHeaders,
            _ if self.bytes.ends_with(b"\n\r\n") || self.bytes.ends_with(b"\n\n") => Position::Outside,
            _ => self.position,
        }
    }

    fn after_xml(&self, byte: u8) -> Position {
        let ends_with = |text: &str| self.bytes.ends_with(text.as_bytes());
        match (self.position, byte) {
            (Position::Outside, b'<') => Position::XmlTag,
            (Position::XmlTag, b'-') if ends_with("<!--") => Position::XmlComment,
            (Position::XmlTag, b'[') if ends_with("<![CDATA[") => Position::XmlCdata,
            (Position::XmlTag, b'"' | b'\'') => Position::XmlAttribute(byte),
            (Position::XmlAttribute(quote), _) if byte == quote => Position::XmlTag,
            (Position::XmlTag, b'>') => Position::Outside,
            (Position::XmlComment, b'>') if ends_with("-->") => Position::Outside,
            (Position::XmlCdata, b'>') if ends_with("]]>") => Position::Outside,
            (position, _) => position,
        }
    }
}

impl Write for Output {
    // The default implementation skips empty text, but an empty value may have to become `""` or `null`.
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self.values.set_current(None) {
            Some(value) => self.append_value(&value),
            None => self.append(bytes),
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Percent-encodes text, but leaves what is already encoded.
fn url_encode_once(text: &str) -> String {
    url_encode(text).replace("%25", "%")
}

pub(super) fn check_json(text: &str) -> serde_json::Result<()> {
    serde_json::from_str::<serde::de::IgnoredAny>(text).map(drop)
}
