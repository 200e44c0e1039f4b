//! An endpoint's destination, secrets and limits, in the form that the worker uses.

mod event_headers;
mod redactor;
pub(crate) mod request;
pub(crate) mod route;

use std::sync::OnceLock;
use std::time::Duration;

use surehook_webhook::secret::Secret;
use uuid::Uuid;

use self::redactor::Redactor;
use self::route::Route;
use crate::model::path_keys::PathKeys;
use crate::model::retry::Policy;
use crate::model::settings::Settings;
use crate::model::settings_version::SettingsVersion;

/// The format whose body is the event's payload. Other formats are rendered and stored separately.
pub const NATIVE: &str = "native";

/// The format of PagerDuty endpoints.
pub const PAGERDUTY: &str = "pagerduty";

/// The format of the endpoints that can have a URL template.
pub(crate) const TEMPLATE: &str = "template";

/// The delivery settings of an endpoint.
#[derive(Clone, Debug)]
pub struct Target {
    /// The endpoint.
    pub endpoint_id: Uuid,
    /// Its name.
    pub name: String,
    /// Absolute URL.
    pub url: String,
    /// The signing secrets (two during a rotation), or why a stored secret is invalid.
    pub secrets: Result<Vec<Secret>, String>,
    /// Custom request headers.
    pub headers: Vec<(String, String)>,
    /// The payload format.
    pub format: String,
    /// Allows private and loopback addresses.
    pub allow_private: bool,
    /// Deadline of one attempt.
    pub timeout: Duration,
    /// The maximum number of concurrent requests from this process.
    pub in_flight_max: usize,
    /// Requests per second from this process.
    pub rate_max_per_s: Option<u32>,
    /// Whether a dead letter blocks its lane.
    pub block_on_dead: bool,
    /// When to retry and when to give up.
    pub policy: Policy,
    /// Computed from the other fields at the first request.
    pub route: Prepared,
}

/// A cache of the request parts that depend only on the target.
#[derive(Clone, Debug, Default)]
pub struct Prepared {
    settings: Settings,
    version: SettingsVersion,
    path_keys: PathKeys,
    route: OnceLock<Result<Route, String>>,
    redactor: OnceLock<Redactor>,
}

impl Prepared {
    pub(crate) fn with(settings: Settings, version: SettingsVersion, path_keys: PathKeys) -> Self {
        Self { settings, version, path_keys, route: OnceLock::new(), redactor: OnceLock::new() }
    }
}

impl Target {
    /// The stored settings, for those that have no public field.
    pub(crate) fn settings(&self) -> &Settings {
        &self.route.settings
    }

    /// The version of the row from which all of these settings were read.
    pub(crate) fn version(&self) -> SettingsVersion {
        self.route.version
    }

    /// The error describes the invalid setting.
    pub(crate) fn route(&self) -> Result<&Route, String> {
        self.route.route.get_or_init(|| Route::new(self)).as_ref().map_err(Clone::clone)
    }
}
