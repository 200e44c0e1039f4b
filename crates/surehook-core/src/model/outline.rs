//! Lets a view be edited as a JSON tree without parsing the documents in it. Parsing would round their numbers, and
//! can take a hundred times the size of their text.

use std::cell::RefCell;
use std::io;

use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

/// The only key of an object that stands for a document. Its value is the document's position.
const DOCUMENT_KEY: &str = "\0document";

thread_local! {
    /// Set while [`Outline::of`] runs.
    static DOCUMENTS: RefCell<Option<Vec<Box<RawValue>>>> = const { RefCell::new(None) };
}

/// A view as a tree, with a placeholder for each document.
pub struct Outline {
    pub tree: Value,
    documents: Vec<Box<RawValue>>,
}

impl Outline {
    pub fn of(view: &impl Serialize) -> serde_json::Result<Self> {
        DOCUMENTS.set(Some(Vec::new()));
        let tree = serde_json::to_value(view);
        let documents = DOCUMENTS.take().unwrap_or_default();
        Ok(Self { tree: tree?, documents })
    }

    /// The JSON, with the documents. It is measured first, because a buffer that grows could take twice the memory.
    pub fn to_bytes(&self) -> serde_json::Result<Vec<u8>> {
        let whole = Filled { value: &self.tree, documents: &self.documents };
        let mut length = Length(0);
        serde_json::to_writer(&mut length, &whole)?;
        let mut bytes = Vec::with_capacity(length.0);
        serde_json::to_writer(&mut bytes, &whole)?;
        Ok(bytes)
    }
}

/// Serializes a document's text, or its placeholder if an outline is being made.
pub(super) fn serialize_document<S: Serializer>(text: &RawValue, serializer: S) -> Result<S::Ok, S::Error> {
    let position = DOCUMENTS.with_borrow_mut(|documents| {
        let documents = documents.as_mut()?;
        documents.push(text.to_owned());
        Some(documents.len() - 1)
    });
    match position {
        Some(position) => serializer.collect_map([(DOCUMENT_KEY, position)]),
        None => text.serialize(serializer),
    }
}

/// A part of the tree, which is serialized with its documents.
struct Filled<'a> {
    value: &'a Value,
    documents: &'a [Box<RawValue>],
}

impl Serialize for Filled<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let documents = self.documents;
        let position = self.value.get(DOCUMENT_KEY).and_then(Value::as_u64).and_then(|at| usize::try_from(at).ok());
        if let Some(document) = position.and_then(|position| documents.get(position)) {
            return document.serialize(serializer);
        }
        match self.value {
            Value::Array(items) => serializer.collect_seq(items.iter().map(|value| Filled { value, documents })),
            Value::Object(fields) => {
                serializer.collect_map(fields.iter().map(|(name, value)| (name, Filled { value, documents })))
            }
            plain => plain.serialize(serializer),
        }
    }
}

/// Counts the bytes that are written to it.
struct Length(usize);

impl io::Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::json::Document;

    #[test]
    fn documents_keep_their_text_while_the_rest_is_edited() {
        let text = r#"{"z":1.10,"a":123456789012345678901234567890}"#;
        let view = ("secret", [Document::or_base64(text.as_bytes()), Document::or_base64(b"0")]);
        let mut outline = Outline::of(&view).unwrap();
        outline.tree[0] = "\u{1}".into();
        assert_eq!(String::from_utf8(outline.to_bytes().unwrap()).unwrap(), format!(r#"["\u0001",[{text},0]]"#));
        assert_eq!(serde_json::to_string(&view).unwrap(), format!(r#"["secret",[{text},0]]"#));
    }
}
