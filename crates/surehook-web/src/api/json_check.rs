//! Checks a request's JSON without building a `serde_json::Value`, which can take a hundred times the size of its text.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

use super::Problem;

/// Fails unless the body is a JSON object that PostgreSQL can store.
pub(super) fn check_object(body: &[u8]) -> Result<(), Problem> {
    let problem = match serde_json::from_slice(body) {
        Err(error) => format!("The body is not valid JSON: {error}."),
        Ok(_) if !body.trim_ascii_start().starts_with(b"{") => "The body must be a JSON object.".into(),
        Ok(ContainsNul(true)) => "The body contains \\u0000, which PostgreSQL cannot store.".into(),
        Ok(ContainsNul(false)) => return Ok(()),
    };
    Err(Problem::malformed(problem))
}

/// Whether any string or field name of a value contains NUL.
struct ContainsNul(bool);

struct NulSearch;

impl<'de> Deserialize<'de> for ContainsNul {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NulSearch).map(Self)
    }
}

impl<'de> Visitor<'de> for NulSearch {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_bool<E>(self, _: bool) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_i64<E>(self, _: i64) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_u64<E>(self, _: u64) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_f64<E>(self, _: f64) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_str<E>(self, text: &str) -> Result<bool, E> {
        Ok(text.contains('\0'))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<bool, A::Error> {
        let mut found = false;
        while let Some(ContainsNul(in_item)) = items.next_element()? {
            found |= in_item;
        }
        Ok(found)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<bool, A::Error> {
        let mut found = false;
        while let Some((ContainsNul(in_name), ContainsNul(in_value))) = fields.next_entry()? {
            found |= in_name || in_value;
        }
        Ok(found)
    }
}
