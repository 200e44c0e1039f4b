//! The SQL fragments that select an endpoint's settings, with or without the large ones.

use surehook_runtime::{DatabaseError, Fragment, fragment};
use tokio_postgres::Row;

use crate::model::delivery_options::{DEFAULT_TIMEOUT_MS, delivery_options};
use crate::model::settings_version::SettingsVersion;

/// Whether the timeout of endpoint `e` was chosen. Releases up to 0.11.0 stored the default as 10000. Any value other
/// than a default is chosen, however it was stored.
const TIMEOUT_IS_FIXED: &str = "(e.timeout_fixed OR e.timeout_ms NOT IN (10000, 60000))";

/// The timeout in force at endpoint `e`. By default an alert gets less time, because its repetition does no harm.
/// A deploy hook gets more, because many respond only when they have finished.
pub(crate) const TIMEOUT_MS: Fragment = fragment!(
    "
    CASE WHEN {TIMEOUT_IS_FIXED} THEN e.timeout_ms
         WHEN outbox_carries_alerts(e.event_types) THEN 10000
         WHEN outbox_deploys(e.send) THEN 600000
         ELSE {DEFAULT_TIMEOUT_MS} END",
    TIMEOUT_IS_FIXED,
    DEFAULT_TIMEOUT_MS
);

/// The names in `delivery_options` as columns of `e`, each after a comma.
macro_rules! option_columns {
    ([$($(#[$doc:meta])* $name:ident($input:ty) -> $type:ty $(as $shown:ty)? { $($rules:tt)* })*]) => {
        concat!($(", e.", stringify!($name)),*)
    };
}

/// The columns of endpoint `e`. `{LARGE_SETTINGS}` selects those that can be large, or substitutes for them.
pub(crate) const SETTINGS_TEMPLATE: Fragment = fragment!(
    "e.endpoint_id, e.name, e.format, e.updated_at, e.url_changed_at, e.key_id, e.template_secrets, e.url,
     e.url_credentials, e.secret, e.secret_next, e.aggregate_id, e.aggregate_group,
     e.state, e.paused_by, e.disabled_at, e.created_at, e.send,
     e.allowed_ranges::text[] AS allowed_ranges, {TIMEOUT_IS_FIXED} AS timeout_fixed,
     {TIMEOUT_MS} AS timeout_in_force_ms, {LARGE_SETTINGS}{OPTIONS}",
    TIMEOUT_IS_FIXED,
    TIMEOUT_MS,
    OPTIONS = delivery_options!(option_columns),
);

/// The identity and the settings of endpoint `e`.
pub(crate) const SETTINGS_COLUMNS: Fragment = fragment!(
    SETTINGS_TEMPLATE,
    LARGE_SETTINGS = "
    e.ciphertext, e.headers::text AS headers, e.ca_certificates, e.client_certificate, e.client_key,
    array_remove(e.event_types, NULL) AS event_types"
);

/// [`SETTINGS_COLUMNS`] without the CA certificates, the headers, the client key, and anything that must be decrypted.
pub(super) const SUBSCRIPTION_COLUMNS: Fragment = fragment!(
    SETTINGS_TEMPLATE,
    LARGE_SETTINGS = "
    NULL::text AS ciphertext, '{}'::text AS headers, NULL::text AS ca_certificates, e.client_certificate,
    ''::text AS client_key, array_remove(e.event_types, NULL) AS event_types"
);

/// [`SETTINGS_COLUMNS`] without the CA certificates.
pub(super) const COLUMNS_WITHOUT_AUTHORITIES: Fragment = fragment!(
    SETTINGS_TEMPLATE,
    LARGE_SETTINGS = "
    e.ciphertext, e.headers::text AS headers, NULL::text AS ca_certificates, e.client_certificate, e.client_key,
    array_remove(e.event_types, NULL) AS event_types"
);

/// Reads a row that has the columns `updated_at` and `url_changed_at` of an endpoint.
pub(crate) fn read_version(row: &Row) -> Result<SettingsVersion, DatabaseError> {
    Ok(SettingsVersion { updated_at: row.try_get("updated_at")?, url_changed_at: row.try_get("url_changed_at")? })
}
