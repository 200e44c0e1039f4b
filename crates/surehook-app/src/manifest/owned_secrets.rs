//! The secrets of an owned endpoint. A new one needs `whsec_`, and a rotation finishes by itself.

use serde_json::Value;

use super::document::Entry;
use super::references::is_sent;
use super::values::Values;

/// Reads a table whose rotation has finished as if it had only the new secret, and returns a warning. Otherwise an
/// unchanged manifest would restore the retired secret, which may have leaked.
pub(super) fn follow_finished_rotation(entry: &mut Entry, stored: Option<&Values>) -> Option<String> {
    let current = stored.filter(|stored| stored.contains_key("owner"))?.get("secret")?;
    if entry.values.get("secret_next") != Some(current) {
        return None;
    }
    entry.values.remove("secret_next");
    entry.values.insert("secret".into(), current.clone());
    Some(format!(
        "{}: Its rotation to secret_next has finished, so secret is ignored. Set secret to the new value, and remove \
         secret_next.",
        entry.subject()
    ))
}

/// Removes the secrets with which the endpoint already signs. An update accepts them in any form, but the trial is a new
/// endpoint, which would require `whsec_`.
pub(super) fn take_stored(values: &mut Values, stored: &Values) -> Values {
    const KEYS: [&str; 2] = ["secret", "secret_next"];
    if !values.contains_key("owner") || is_sent("secret", values) {
        return Values::new();
    }
    let is_stored = |secret: &Value| KEYS.iter().any(|key| stored.get(*key) == Some(secret));
    values.extract_if(.., |key, value| KEYS.contains(&key.as_str()) && is_stored(value)).collect()
}
