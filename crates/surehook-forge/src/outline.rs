//! Parses the parts of a webhook that hold its names and ids. Pure.
//!
//! A whole `serde_json::Value` can take a hundred times the size of its text.

use std::fmt;

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// The deepest field that is read is `pull_request.head.repo.id`.
const DEPTH_MAX: usize = 4;
/// The largest webhooks of GitHub have about 500.
const FIELDS_MAX: usize = 5000;
/// For a name or a value, as it is written.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// The fields of a JSON object, without arrays, long texts and deeply nested objects. However large those are, the other
/// fields remain. Null if it is not a JSON object.
pub fn parse_outline(json: &[u8]) -> Value {
    let mut fields_left = FIELDS_MAX;
    let outline = Outline { depth: 1, fields_left: &mut fields_left };
    serde_json::Deserializer::from_slice(json).deserialize_map(outline).unwrap_or_default()
}

struct Outline<'a> {
    depth: usize,
    fields_left: &'a mut usize,
}

impl Outline<'_> {
    /// `None` if the value is left out.
    fn parse(&mut self, json: &str) -> Option<Value> {
        match json.as_bytes().first()? {
            b'{' if self.depth < DEPTH_MAX => {
                let inner = Outline { depth: self.depth + 1, fields_left: self.fields_left };
                serde_json::Deserializer::from_str(json).deserialize_map(inner).ok()
            }
            b'{' | b'[' => None,
            _ if json.len() > TEXT_BYTES_MAX => None,
            _ => serde_json::from_str(json).ok(),
        }
    }
}

impl<'de> Visitor<'de> for Outline<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Value, A::Error> {
        let mut kept = Map::new();
        while let Some((name, value)) = fields.next_entry::<&RawValue, &RawValue>()? {
            let Some(fields_left) = self.fields_left.checked_sub(1) else { continue };
            *self.fields_left = fields_left;
            if let Some(Value::String(name)) = self.parse(name.get())
                && let Some(value) = self.parse(value.get())
            {
                kept.insert(name, value);
            }
        }
        Ok(Value::Object(kept))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn large_parts_are_left_out_and_the_fields_after_them_remain() {
        let long = "x".repeat(TEXT_BYTES_MAX);
        let deep = format!("{}{}", "[".repeat(1000), "]".repeat(1000));
        for large in [
            format!(r#""labels":[{}0]"#, r#"{"a":0},"#.repeat(FIELDS_MAX * 2)),
            format!(r#""body":"{long}""#),
            format!(r#""{long}":1"#),
            format!(r#""deep":{deep}"#),
            r#""title":"\ud83d""#.to_owned(),
        ] {
            let json = format!(r#"{{"a": {{ {large}, "b":{{"c":{{"id":7,"deeper":{{}}}}}}}},"\u00e9":null,"z":"<"}}"#);
            let expected = json!({ "a": { "b": { "c": { "id": 7 } } }, "é": null, "z": "<" });
            assert_eq!(parse_outline(json.as_bytes()), expected, "{large:.20}");
        }
    }

    #[test]
    fn the_number_of_fields_is_limited() {
        let fields: Value = (0..FIELDS_MAX * 2).map(|number| (number.to_string(), number)).collect();
        let outline = parse_outline(json!({ "many": fields }).to_string().as_bytes());
        assert_eq!(outline["many"].as_object().unwrap().len(), FIELDS_MAX - 1);
    }

    #[test]
    fn anything_but_an_object_is_null() {
        for json in ["", "[]", "7", r#"{"a":"#] {
            assert_eq!(parse_outline(json.as_bytes()), Value::Null, "{json}");
        }
    }
}
