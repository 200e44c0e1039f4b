//! An endpoint's destination, secrets and limits, in the form that the worker uses.

mod event_headers;
mod redactor;
pub(crate) mod route;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use secrecy::SecretString;
use surehook_webhook::secret::Secret;
use uuid::Uuid;

use self::redactor::Redactor;
use self::route::Route;
use crate::model::delivery::Delivery;
use crate::model::retry::Policy;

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
pub struct Prepared(OnceLock<Result<Route, String>>, Options, OnceLock<Redactor>);

impl Prepared {
    pub(crate) fn with(options: Options) -> Self {
        Self(OnceLock::new(), options, OnceLock::new())
    }
}

/// The settings of a target that come only from the database; see [`crate::store::options`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub(crate) credentials: Option<SecretString>,
    pub(crate) path_keys: super::path_keys::PathKeys,
    pub(crate) ca_certificates: Option<Arc<str>>,
    pub(crate) allowed_ranges: super::ranges::AddressRanges,
    pub(crate) accept_statuses: Vec<u16>,
    pub(crate) signature_prefix: Option<String>,
    pub(crate) adaptive_timeout: bool,
}

impl Target {
    pub(crate) fn options(&self) -> &Options {
        &self.route.1
    }

    /// Whether the settings must be read again before this delivery can be decrypted.
    pub(crate) fn is_older_than(&self, delivery: &Delivery) -> bool {
        route::stored_path(delivery).is_some_and(|path| self.options().path_keys.are_older_than(&path))
    }

    /// The error describes the invalid setting.
    pub(crate) fn route(&self) -> Result<&Route, String> {
        self.route.0.get_or_init(|| Route::new(self)).as_ref().map_err(Clone::clone)
    }
}
