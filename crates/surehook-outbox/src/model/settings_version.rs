//! Identifies one version of an endpoint's settings, and the version of its URL that a rendering was made for.

use jiff::Timestamp;
use serde_json::Value;

/// A stored pseudo-header with the [`SettingsVersion::url_number`] that a template was rendered for.
///
/// Its value is a JSON number. A worker takes only strings for headers, so it never sends this one.
pub(crate) const URL_VERSION: &str = ":url_version";

/// The columns of the same names in `endpoints`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SettingsVersion {
    /// When any setting last changed.
    pub(crate) updated_at: Timestamp,
    /// When the URL or its template last changed.
    pub(crate) url_changed_at: Option<Timestamp>,
}

impl SettingsVersion {
    /// Identifies the URL with its template. It is compared only for equality, because the clock can be set back.
    pub(crate) fn url_number(self) -> i64 {
        self.url_changed_at.map_or(0, Timestamp::as_microsecond)
    }
}

/// The [`URL_VERSION`] among stored headers, if they have one.
pub(crate) fn rendered_for(headers: &str) -> Option<i64> {
    if !headers.contains(URL_VERSION) {
        return None;
    }
    serde_json::from_str::<Value>(headers).ok()?[URL_VERSION].as_i64()
}
