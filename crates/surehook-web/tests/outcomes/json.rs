//! Turns the API's responses into lines of text.

use serde_json::Value;

/// These describe the event, or differ between runs. So does every field that ends in `_at`.
const HIDDEN: [&str; 11] = [
    "aggregate_id",
    "as_of",
    "endpoint_id",
    "endpoint_name",
    "event_id",
    "lane_id",
    "node",
    "owner",
    "since",
    "until",
    "webhook_url",
];

/// The selected fields of an object as `name=value`, in alphabetical order. Nested names are joined with dots.
pub(super) fn fields(object: &Value, is_selected: impl Fn(&str) -> bool) -> String {
    let mut pairs = Vec::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        if is_selected(name) {
            flatten(name, value, &mut pairs);
        }
    }
    pairs.sort();
    pairs.join(" ")
}

fn flatten(path: &str, value: &Value, pairs: &mut Vec<String>) {
    let name = path.rsplit('.').next().unwrap();
    if HIDDEN.contains(&name) || name.ends_with("_at") {
        return;
    }
    match value {
        Value::Null | Value::Bool(false) => {}
        Value::Bool(true) => pairs.push(path.to_owned()),
        Value::Number(number) if number.as_i64() == Some(0) => {}
        Value::Number(number) => pairs.push(format!("{path}={number}")),
        Value::String(text) if text.is_empty() => {}
        Value::String(text) if text.contains(' ') => pairs.push(format!("{path}=\"{text}\"")),
        Value::String(text) => pairs.push(format!("{path}={text}")),
        Value::Array(items) => {
            for item in items.iter().filter(|item| item.is_string()) {
                flatten(path, item, pairs);
            }
        }
        Value::Object(members) => {
            for (name, member) in members {
                flatten(&format!("{path}.{name}"), member, pairs);
            }
        }
    }
}

/// Every string in a value.
pub(super) fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(members) => members.values().flat_map(strings).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}
