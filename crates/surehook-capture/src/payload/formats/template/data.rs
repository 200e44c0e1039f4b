//! Turns a JSON payload into template variables without losing digits.

use std::collections::{BTreeMap, HashMap};

use minijinja::Value;
use serde::de::Error as _;
use serde_json::value::{RawValue, to_raw_value};
use surehook_core::model::json;

use super::Context;

const DEPTH_MAX: usize = 128;
/// Leaves room below infinity for the neighbours that [`Numbers::add`] chooses.
const MAGNITUDE_MAX: f64 = 1e308;

/// The payload as `event`, its top-level fields, and the context's extra variables, which take precedence.
pub(super) fn read(context: &Context) -> serde_json::Result<(Value, Numbers)> {
    let mut numbers = Numbers::default();
    let event = convert(serde_json::from_str(&context.payload)?, 0, &mut numbers)?;
    let fields = event.as_object().and_then(minijinja::value::DynObject::try_iter_pairs).into_iter().flatten();
    let extra = context.extra.iter().map(|(name, value)| (Value::from(name.as_str()), Value::from_serialize(value)));
    let mut variables = BTreeMap::new();
    variables.extend(fields.chain([(Value::from("event"), event.clone())]).chain(extra));
    Ok((Value::from_iter(variables), numbers))
}

/// The default body: the payload without spaces and with sorted keys. Numbers keep their spelling.
pub(super) fn compact(payload: &str) -> serde_json::Result<String> {
    compact_value(serde_json::from_str(payload)?, 0).map(|raw| raw.get().to_owned())
}

fn compact_value(raw: &RawValue, depth: usize) -> serde_json::Result<Box<RawValue>> {
    check_depth(depth)?;
    let text = raw.get();
    match text.as_bytes().first() {
        Some(b'{') => {
            let fields = serde_json::from_str::<BTreeMap<String, &RawValue>>(text)?.into_iter();
            let fields = fields.map(|(name, field)| Ok((name, compact_value(field, depth + 1)?)));
            to_raw_value(&fields.collect::<serde_json::Result<BTreeMap<_, _>>>()?)
        }
        Some(b'[') => {
            let items = serde_json::from_str::<Vec<&RawValue>>(text)?.into_iter();
            to_raw_value(&items.map(|item| compact_value(item, depth + 1)).collect::<serde_json::Result<Vec<_>>>()?)
        }
        Some(b'"') => to_raw_value(&serde_json::from_str::<String>(text)?),
        _ => Ok(raw.to_owned()),
    }
}

fn check_depth(depth: usize) -> serde_json::Result<()> {
    if depth > DEPTH_MAX {
        return Err(serde_json::Error::custom(format!("it is nested more than {DEPTH_MAX} levels deep")));
    }
    Ok(())
}

fn convert(raw: &RawValue, depth: usize, numbers: &mut Numbers) -> serde_json::Result<Value> {
    check_depth(depth)?;
    let text = raw.get();
    match text.as_bytes().first() {
        Some(b'{') => serde_json::from_str::<BTreeMap<String, &RawValue>>(text)?
            .into_iter()
            .map(|(name, field)| Ok((name, convert(field, depth + 1, numbers)?)))
            .collect(),
        Some(b'[') => serde_json::from_str::<Vec<&RawValue>>(text)?
            .into_iter()
            .map(|item| convert(item, depth + 1, numbers))
            .collect(),
        Some(b'"') => serde_json::from_str::<String>(text).map(Value::from),
        Some(b't' | b'f') => Ok(Value::from(text == "true")),
        Some(b'n') => Ok(Value::from(())),
        _ => Ok(match (text.parse::<i64>(), text.parse::<i128>()) {
            (Ok(small), _) if text != "-0" => Value::from(small),
            (Err(_), Ok(large)) => Value::from(large),
            _ => Value::from(numbers.add(text)),
        }),
    }
}

/// How the payload spells each number that the engine holds as a float. Templates compute and compare with the float,
/// and print the spelling.
#[derive(Default)]
pub(super) struct Numbers(HashMap<u64, String>);

impl Numbers {
    /// Returns the nearest float that no different number has taken.
    fn add(&mut self, spelling: &str) -> f64 {
        let mut bits = spelling.parse::<f64>().unwrap_or_default().clamp(-MAGNITUDE_MAX, MAGNITUDE_MAX).to_bits();
        while !is_same_number(self.0.entry(bits).or_insert_with(|| spelling.to_owned()), spelling) {
            bits += 1;
        }
        f64::from_bits(bits)
    }

    pub(super) fn spelling(&self, value: &Value) -> Option<&str> {
        let float = f64::try_from(value.clone()).ok().filter(|_| !value.is_integer())?;
        self.0.get(&float.to_bits()).map(String::as_str)
    }

    /// Restores the spellings in JSON that the engine has serialized.
    pub(super) fn respell(&self, json: &str) -> String {
        let spelling = |token: &str| {
            let float: f64 = token.parse().ok().filter(|_| token.contains(['.', 'e']))?;
            self.0.get(&float.to_bits()).map(String::as_str)
        };
        json::tokens(json).map(|token| spelling(token).unwrap_or(token)).collect()
    }
}

/// Compares two spellings of nearly the same float, such as `1.10` and `1.1`.
fn is_same_number(a: &str, b: &str) -> bool {
    let digits = |number: &str| {
        number.split(['e', 'E']).next().unwrap_or_default().replace('.', "").trim_matches(['-', '0']).to_owned()
    };
    let is_normal = |number: &str| number.parse::<f64>().is_ok_and(f64::is_normal);
    a == b || (digits(a) == digits(b) && (digits(a).is_empty() || (is_normal(a) && is_normal(b))))
}
