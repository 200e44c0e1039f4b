//! An endpoint's destination, secrets and limits, in the form that the worker uses.

mod event_headers;
mod redactor;
pub(crate) mod route;

use std::sync::OnceLock;
use std::time::Duration;

use surehook_webhook::secret::Secret;
use uuid::Uuid;

use self::redactor::Redactor;
use self::route::Route;
use crate::model::delivery::Delivery;
use crate::model::path_keys::PathKeys;
use crate::model::retry::Policy;
use crate::model::settings::Settings;

/// The format whose body is the event's payload. Other formats are rendered and stored separately.
pub const NATIVE: &str = "native";

/// The format of PagerDuty endpoints.
pub const PAGERDUTY: &str = "pagerduty";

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
    path_keys: PathKeys,
    route: OnceLock<Result<Route, String>>,
    redactor: OnceLock<Redactor>,
}

impl Prepared {
    pub(crate) fn with(settings: Settings, path_keys: PathKeys) -> Self {
        Self { settings, path_keys, route: OnceLock::new(), redactor: OnceLock::new() }
    }
}

impl Target {
    /// The stored settings, for those that have no public field.
    pub(crate) fn settings(&self) -> &Settings {
        &self.route.settings
    }

    /// Whether the settings must be read again before this delivery can be decrypted.
    pub(crate) fn is_older_than(&self, delivery: &Delivery) -> bool {
        route::stored_path(delivery).is_some_and(|path| self.route.path_keys.are_older_than(&path))
    }

    /// The error describes the invalid setting.
    pub(crate) fn route(&self) -> Result<&Route, String> {
        self.route.route.get_or_init(|| Route::new(self)).as_ref().map_err(Clone::clone)
    }
}
