//! An endpoint as a worker holds it: one version of its settings, with the parts of requests that follow from them.

mod event_headers;
mod redactor;
pub(crate) mod request;
pub(crate) mod route;

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::OnceLock;
use std::time::Duration;

use self::redactor::Redactor;
use self::route::{Route, stored_path};
use crate::model::clock::milliseconds;
use crate::model::delivery::Delivery;
use crate::model::endpoint::Endpoint;
use crate::model::mask;
use crate::model::path_keys::PathKeys;
use crate::model::settings_version::SettingsVersion;

/// An [`Endpoint`], to which it dereferences, that is ready for requests. Workers do not load its `scopes`,
/// `has_default_scope`, `rotation_ends_at`, `state_reason` and `last_success_at`.
#[derive(Clone, Debug)]
pub struct Target {
    endpoint: Endpoint,
    version: SettingsVersion,
    path_keys: PathKeys,
    /// Computed at the first request, like the redactor.
    route: OnceLock<Result<Route, String>>,
    redactor: OnceLock<Redactor>,
}

impl Target {
    /// A target for an endpoint that is not stored.
    pub fn unstored(endpoint: Endpoint) -> Self {
        Self::new(endpoint, SettingsVersion::default(), PathKeys::default())
    }

    pub(crate) fn new(endpoint: Endpoint, version: SettingsVersion, path_keys: PathKeys) -> Self {
        Self { endpoint, version, path_keys, route: OnceLock::new(), redactor: OnceLock::new() }
    }

    /// Shortens the deadline of an attempt, if it is longer.
    pub fn limit_timeout(&mut self, longest: Duration) {
        self.endpoint.timeout_ms = self.endpoint.timeout_ms.min(milliseconds(longest));
    }

    /// The version of the row from which all of these settings were read.
    pub(crate) fn version(&self) -> SettingsVersion {
        self.version
    }

    /// The error describes the invalid setting.
    pub(crate) fn route(&self) -> Result<&Route, String> {
        let route = self.route.get_or_init(|| Route::new(&self.endpoint, self.version, &self.path_keys));
        route.as_ref().map_err(Clone::clone)
    }

    /// Hides the endpoint's credentials, and those in the delivery's own path.
    pub(crate) fn redactor(&self, delivery: &Delivery) -> Cow<'_, Redactor> {
        let mut redactor = Cow::Borrowed(self.redactor.get_or_init(|| Redactor::new(&self.endpoint)));
        if let Some(Ok(path)) = stored_path(delivery).map(|path| self.path_keys.decrypt(&path)) {
            redactor.to_mut().add(mask::hidden_parts(&format!("{}{path}", self.url.trim_end_matches('/'))));
        }
        redactor
    }
}

impl Deref for Target {
    type Target = Endpoint;

    fn deref(&self) -> &Endpoint {
        &self.endpoint
    }
}
