//! The public view of an endpoint, and the validation of its name and URL.
//!
//! [`Endpoint`] and [`EndpointChange`] are the types of `store::endpoints`, which README.md names. They convert from and
//! to the types in `model::settings`.

use std::collections::BTreeMap;

use jiff::Timestamp;
use secrecy::{ExposeSecret, SecretString};
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantNames};
use url::{Host, Url};
use uuid::Uuid;

use crate::model::invalid_reason::InvalidReason;
use crate::model::ranges::AddressRanges;
use crate::model::settings::{SettingsChange, StoredEndpoint};
use crate::model::sql_enum::impl_sql_enum;
use crate::model::{credentials, mask};

/// The URL prefix of an in-process subscriber's endpoint. Its name follows.
pub const SUBSCRIBER_SCHEME: &str = "subscriber:";

/// Whether an endpoint receives deliveries.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Display, EnumString, IntoStaticStr, VariantNames,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum EndpointState {
    /// Deliveries are sent.
    Active,
    /// Deliveries are queued but not sent.
    Paused,
    /// Nothing is sent. The row remains for the delivery history.
    Removed,
}
impl_sql_enum!(EndpointState);

/// The effect of a dead letter on its lane.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Display, EnumString, IntoStaticStr, VariantNames,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum OnDead {
    /// The lane continues with the next delivery.
    Skip,
    /// The lane stops until an operator acts.
    Block,
}
impl_sql_enum!(OnDead);

/// The meaning of a 409 response.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Display, EnumString, IntoStaticStr, VariantNames,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Conflict {
    /// Success if the receiver marks it as a duplicate or the delivery may have arrived before.
    Auto,
    /// The receiver has seen this id.
    Success,
    /// A rejected attempt.
    Strike,
}
impl_sql_enum!(Conflict);

/// The events that an endpoint receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Events of one aggregate, by its id.
    Aggregate(String),
    /// Events of aggregates whose name is under this group.
    Group(String),
    /// Every event.
    All,
}

impl Scope {
    /// The values of `aggregate_id` and `aggregate_group`.
    pub(crate) fn into_columns(self) -> (Option<String>, Option<String>) {
        match self {
            Self::Aggregate(id) => (Some(id), None),
            Self::Group(group) => (None, Some(group)),
            Self::All => (None, None),
        }
    }
}

/// One endpoint as it is stored. Serialised with the names of the columns, without its secrets.
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs, reason = "each field is the column of the same name, which the schema comments")]
pub struct Endpoint {
    pub endpoint_id: Uuid,
    pub name: String,
    pub url: String,
    pub aggregate_id: Option<String>,
    pub aggregate_group: Option<String>,
    pub event_types: Option<Vec<String>>,
    pub format: String,
    pub headers: BTreeMap<String, String>,
    #[serde(skip)]
    pub secret: SecretString,
    #[serde(skip)]
    pub secret_next: Option<SecretString>,
    pub state: EndpointState,
    pub state_reason: Option<String>,
    pub ordered: bool,
    pub on_dead: OnDead,
    pub conflict: Conflict,
    pub allow_private: bool,
    pub timeout_ms: i32,
    pub retry_max_delay_ms: i32,
    pub max_attempts: i32,
    pub max_unanswered: i32,
    pub count_every_silence: bool,
    pub max_age_s: i32,
    pub in_flight_max: i32,
    pub rate_max_per_s: Option<i32>,
    pub last_success_at: Option<Timestamp>,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

impl Endpoint {
    /// The signing secret, which the receiver needs to verify webhooks.
    pub fn expose_secret(&self) -> &str {
        self.secret.expose_secret()
    }
}

#[doc(hidden)]
impl From<StoredEndpoint> for Endpoint {
    fn from(
        StoredEndpoint {
            endpoint_id,
            name,
            format,
            settings,
            state,
            state_reason,
            last_success_at,
            created_at,
            updated_at,
            ..
        }: StoredEndpoint,
    ) -> Self {
        Self {
            endpoint_id,
            name,
            format,
            state,
            state_reason,
            last_success_at,
            created_at,
            updated_at,
            on_dead: OnDead::from_word(&settings.on_dead).unwrap_or(OnDead::Skip),
            conflict: Conflict::from_word(&settings.conflict).unwrap_or(Conflict::Auto),
            url: settings.url,
            aggregate_id: settings.aggregate_id,
            aggregate_group: settings.aggregate_group,
            event_types: settings.event_types,
            headers: settings.headers,
            secret: settings.secret,
            secret_next: settings.secret_next,
            ordered: settings.ordered,
            allow_private: settings.allow_private,
            timeout_ms: settings.timeout_ms,
            retry_max_delay_ms: settings.retry_max_delay_ms,
            max_attempts: settings.max_attempts,
            max_unanswered: settings.max_unanswered,
            count_every_silence: settings.count_every_silence,
            max_age_s: settings.max_age_s,
            in_flight_max: settings.in_flight_max,
            rate_max_per_s: settings.rate_max_per_s,
        }
    }
}

/// Settings for adding or updating an endpoint. `None` keeps the stored value, or the default for a new endpoint. The
/// format cannot change, because pending deliveries are already rendered in it.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "each field is the column of the same name, which the schema comments")]
pub struct EndpointChange {
    pub url: Option<String>,
    pub scope: Option<Scope>,
    /// `Some(None)`: every type.
    pub event_types: Option<Option<Vec<String>>>,
    pub headers: Option<BTreeMap<String, String>>,
    pub secret: Option<SecretString>,
    /// `Some(None)` ends the rotation.
    pub secret_next: Option<Option<SecretString>>,
    pub ordered: Option<bool>,
    pub on_dead: Option<OnDead>,
    pub conflict: Option<Conflict>,
    pub allow_private: Option<bool>,
    pub timeout_ms: Option<i32>,
    pub retry_max_delay_ms: Option<i32>,
    pub max_attempts: Option<i32>,
    pub max_unanswered: Option<i32>,
    pub count_every_silence: Option<bool>,
    pub max_age_s: Option<i32>,
    pub in_flight_max: Option<i32>,
    /// `Some(None)`: no limit.
    pub rate_max_per_s: Option<Option<i32>>,
}

impl From<EndpointChange> for SettingsChange {
    fn from(change: EndpointChange) -> Self {
        Self {
            url: change.url,
            scope: change.scope,
            event_types: change.event_types,
            headers: change.headers,
            secret: change.secret,
            secret_next: change.secret_next,
            ordered: change.ordered,
            allow_private: change.allow_private,
            timeout_ms: change.timeout_ms,
            retry_max_delay_ms: change.retry_max_delay_ms,
            max_attempts: change.max_attempts,
            max_unanswered: change.max_unanswered,
            count_every_silence: change.count_every_silence,
            max_age_s: change.max_age_s,
            in_flight_max: change.in_flight_max,
            on_dead: change.on_dead.map(|mode| mode.to_string()),
            conflict: change.conflict.map(|mode| mode.to_string()),
            rate_max_per_s: change.rate_max_per_s.map(Option::unwrap_or_default),
            ..Self::default()
        }
    }
}

/// An invalid endpoint setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {problem}")]
pub struct InvalidSetting {
    /// The column.
    pub setting: &'static str,
    /// Why the value is invalid.
    pub problem: String,
    /// The same as a value, for the problems that have one.
    pub reason: Option<InvalidReason>,
}

pub(crate) fn invalid(setting: &'static str, problem: impl Into<String>) -> InvalidSetting {
    InvalidSetting { setting, problem: problem.into(), reason: None }
}

/// The maximum number of custom headers per endpoint.
pub const HEADERS_MAX: usize = 32;

pub(super) fn check_name(name: &str) -> Result<(), InvalidSetting> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let good = name.len() <= 100 && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(allowed);
    if good {
        Ok(())
    } else {
        Err(invalid(
            "name",
            format!(
                "{name:?} is not a valid name: use up to 100 characters of A-Z a-z 0-9 . _ -, starting with a letter or digit"
            ),
        ))
    }
}

/// Validates and normalizes a webhook URL, including numeric address forms (`0x7f.1`, `127.1`, `2130706433`). The
/// addresses of a host name are checked later, on every connect. A private address must be in `ranges`, unless
/// `allow_private` is set.
pub(super) fn parse_url(url: &str, allow_private: bool, ranges: &AddressRanges) -> Result<Url, InvalidSetting> {
    let fault = |problem: String| invalid("url", problem);
    let url = url.trim();
    let masked = mask::url(&credentials::redact(url));
    if url.contains(|c: char| c.is_ascii_control() || c.is_whitespace()) {
        return Err(fault("it contains white space or control characters".into()));
    }
    let wrong_scheme = || fault(format!("{masked:?} must begin with http:// or https://"));
    let parsed = Url::parse(url).map_err(|error| match error {
        url::ParseError::RelativeUrlWithoutBase => wrong_scheme(),
        _ => fault(format!("{masked:?} is not a valid URL: {error}")),
    })?;
    if let Some(name) = subscriber_name(url) {
        check_name(name).map_err(|error| fault(format!("subscriber {}", error.problem)))?;
        return Ok(parsed);
    }
    if !matches!(parsed.scheme(), "http" | "https") {
        return Err(wrong_scheme());
    }
    if parsed.fragment().is_some() {
        return Err(fault("it contains a fragment (#…), which is never sent".into()));
    }
    if parsed.port() == Some(0) {
        return Err(fault("port 0 is not a valid destination".into()));
    }
    if parsed.as_str().len() > 2048 {
        return Err(fault("it is longer than 2048 bytes".into()));
    }
    let private = match parsed.host() {
        None => return Err(fault(format!("{masked:?} has no host"))),
        Some(Host::Ipv4(address)) => (!ranges.permits(address.into())).then(|| address.to_string()),
        Some(Host::Ipv6(address)) => (!ranges.permits(address.into())).then(|| address.to_string()),
        Some(Host::Domain(name)) => {
            let name = name.trim_end_matches('.').to_ascii_lowercase();
            let is_loopback = name == "localhost" || name.ends_with(".localhost");
            (is_loopback && !ranges.contains(std::net::Ipv4Addr::LOCALHOST.into())).then_some(name)
        }
    };
    match private {
        Some(host) if !allow_private => Err(InvalidReason::PrivateAddress(host).into()),
        _ => Ok(parsed),
    }
}

/// The subscriber's name in a URL, or `None` for an HTTP endpoint.
pub(crate) fn subscriber_name(url: &str) -> Option<&str> {
    url.strip_prefix(SUBSCRIBER_SCHEME)
}
