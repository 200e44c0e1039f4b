//! The settings of one resource as keys and values: which are secret, and how they become requests and TOML.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use surehook_core::config::document::invalid_value;
use surehook_core::telemetry::terminal;
use surehook_runtime::tls::certificates_only;

use super::Kind;
use crate::AppError;
use crate::views::mask::Mask;

/// Holds secrets in the clear, so it must not be logged or returned.
pub(super) type Values = BTreeMap<String, Value>;

/// Each header is a setting of its own, so that it can be a reference.
pub(super) const HEADER_PREFIX: &str = "headers.";
/// Only the stored values of a connection that the manifest renames have this key.
pub(super) const NAME: &str = "name";
/// These can only be references.
pub(super) const SECRET_KEYS: [&str; 6] = ["secret", "secret_next", "token", "app_key", "ssh_key", "client_key"];

/// The members of a JSON object.
pub(super) fn members(object: Value) -> Values {
    match object {
        Value::Object(members) => members.into_iter().collect(),
        _ => Values::new(),
    }
}

/// Release 0.2.0 stored the whole file of CA certificates, which may include a private key.
pub(super) fn public_certificates(pem: Option<&str>) -> Option<String> {
    certificates_only(pem?).ok()
}

/// Builds the request of a use case. The error names the key, but not its value.
pub(super) fn request<T: DeserializeOwned>(values: &Values) -> Result<T, AppError> {
    let problem = |(key, value): (&String, &Value)| {
        let message = serde_json::from_value::<T>(json!({ key: value })).err()?.to_string();
        (!message.starts_with("missing field")).then(|| invalid(key, &message))
    };
    serde_json::from_value(json!(values)).map_err(|error| {
        let missing_key = || {
            let key = error.to_string().trim_start_matches("missing field ").replace('`', "");
            missing(&key)
        };
        values.iter().find_map(problem).unwrap_or_else(missing_key)
    })
}

/// Removes one setting from those that make up a request.
pub(super) fn take<T: DeserializeOwned>(values: &mut Values, key: &str) -> Result<Option<T>, AppError> {
    let value = values.remove(key).map(serde_json::from_value).transpose();
    value.map_err(|error| invalid(key, &error.to_string()))
}

/// Like [`take`], for a setting without a default.
pub(super) fn take_required<T: DeserializeOwned>(values: &mut Values, key: &str) -> Result<T, AppError> {
    take(values, key)?.ok_or_else(|| missing(key))
}

pub(super) fn missing(key: &str) -> AppError {
    AppError::invalid(format!("The key {key} is missing."))
}

/// Places an error on the line of a key.
pub(super) fn at_key(key: &str, error: AppError) -> AppError {
    AppError { key: Some(key.to_owned()), ..error }
}

fn invalid(key: &str, serde_message: &str) -> AppError {
    at_key(key, AppError::invalid(invalid_value(key, serde_message) + "."))
}

/// Whether `endpoint show` would hide some of this value.
pub(super) fn is_secret(kind: Kind, key: &str, value: &Value) -> bool {
    let text = value.as_str().unwrap_or_default();
    match key.strip_prefix(HEADER_PREFIX) {
        Some(name) => !text.is_empty() && Mask::Hide.header(name, text) != text,
        None if (kind, key) == (Kind::Endpoint, "url") => Mask::Hide.url(text) != text,
        None => SECRET_KEYS.contains(&key),
    }
}

/// The known word that `word` misspells, shortens or extends.
pub(super) fn closest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase().replace(['-', ' '], "_");
    let word = word.trim_end_matches("_file");
    let comparable = known.into_iter().filter(|known| word.len() <= 2 * known.len() + 2);
    let rank = |known: &'a str| {
        let edits = strsim::levenshtein(word, known);
        let is_part = known.starts_with(word) || known.ends_with(word) || word.starts_with(known);
        (is_part || edits <= 1 + word.len() / 4).then_some((edits > 1 && !is_part, edits, known))
    };
    comparable.filter_map(rank).min().map(|(_, _, known)| known)
}

/// A name as a TOML key.
pub(super) fn name_text(name: &str) -> String {
    let is_bare = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if is_bare { name.into() } else { json!(name).to_string() }
}

/// A setting's key as TOML.
pub(super) fn key_text(key: &str) -> String {
    key.strip_prefix(HEADER_PREFIX).map_or(key.into(), |name| format!("{HEADER_PREFIX}{}", name_text(name)))
}

/// A value as TOML.
pub(super) fn value_text(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(value_text)).join(", ")),
        Value::String(text) if !text.contains(|c| c != '\n' && terminal::is_control(c)) => {
            toml::Value::from(text.as_str()).to_string()
        }
        // JSON's escapes are valid in TOML, and printing leaves them unchanged.
        other => terminal::escape(&other.to_string()),
    }
}

/// The stored name of a connection that the manifest renames.
pub(super) fn old_name(stored: Option<&Values>) -> Option<&str> {
    stored?.get(NAME)?.as_str()
}
