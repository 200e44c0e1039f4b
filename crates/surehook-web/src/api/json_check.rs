//! Checks a request's JSON without building a `serde_json::Value`, which can take a hundred times the size of its text.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

use super::Problem;

/// The field of a request that is stored as text, and so can contain NUL.
const TEXT_FIELD: &str = "payload";

/// Fails unless the body is a JSON object that PostgreSQL can store. Returns the number of its values and field names.
pub(super) fn check_object(body: &[u8]) -> Result<usize, Problem> {
    let mut parser = serde_json::Deserializer::from_slice(body);
    let contents = parser.deserialize_any(ContentsVisitor { is_request: true });
    let problem = match contents.and_then(|contents| parser.end().map(|()| contents)) {
        Err(error) => format!("The body is not valid JSON: {error}."),
        Ok(_) if !body.trim_ascii_start().starts_with(b"{") => "The body must be a JSON object.".into(),
        Ok(Contents { has_nul: true, .. }) => "The body contains \\u0000, which PostgreSQL cannot store.".into(),
        Ok(Contents { values, .. }) => return Ok(values),
    };
    Err(Problem::malformed(problem))
}

/// A summary of a value, with everything inside it.
struct Contents {
    /// Whether any string or field name contains NUL.
    has_nul: bool,
    values: usize,
}

struct ContentsVisitor {
    /// The value is the whole request.
    is_request: bool,
}

impl Contents {
    const ONE: Self = Self { has_nul: false, values: 1 };

    fn include(&mut self, part: Self) {
        self.has_nul |= part.has_nul;
        self.values += part.values;
    }
}

impl<'de> Deserialize<'de> for Contents {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ContentsVisitor { is_request: false })
    }
}

impl<'de> Visitor<'de> for ContentsVisitor {
    type Value = Contents;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E>(self) -> Result<Contents, E> {
        Ok(Contents::ONE)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Contents, E> {
        Ok(Contents::ONE)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Contents, E> {
        Ok(Contents::ONE)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Contents, E> {
        Ok(Contents::ONE)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Contents, E> {
        Ok(Contents::ONE)
    }

    fn visit_str<E>(self, text: &str) -> Result<Contents, E> {
        Ok(Contents { has_nul: text.contains('\0'), values: 1 })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Contents, A::Error> {
        let mut contents = Contents::ONE;
        while let Some(item) = items.next_element()? {
            contents.include(item);
        }
        Ok(contents)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Contents, A::Error> {
        let mut contents = Contents::ONE;
        while let Some(name) = fields.next_key::<String>()? {
            contents.include(Contents { has_nul: name.contains('\0'), values: 1 });
            let mut value: Contents = fields.next_value()?;
            if self.is_request && name == TEXT_FIELD {
                value.has_nul = false;
            }
            contents.include(value);
        }
        Ok(contents)
    }
}
