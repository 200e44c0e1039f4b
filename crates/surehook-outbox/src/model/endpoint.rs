//! Endpoint settings and their validation. `store::endpoints` stores them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use secrecy::{ExposeSecret, SecretString};
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantNames};
use surehook_webhook::envelope::check_custom_header_for;
use surehook_webhook::secret::Secret;
use url::{Host, Url};
use uuid::Uuid;

use crate::model::random::generate_secret;
use crate::model::ranges::AddressRanges;
use crate::model::sql_enum::impl_sql_enum;
use crate::model::target::NATIVE;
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

impl EndpointChange {
    /// Copies the given values into `endpoint` without validating them.
    pub fn apply(self, endpoint: &mut Endpoint) {
        fn set<T>(field: &mut T, value: Option<T>) {
            if let Some(value) = value {
                *field = value;
            }
        }
        if let Some(scope) = self.scope {
            (endpoint.aggregate_id, endpoint.aggregate_group) = match scope {
                Scope::Aggregate(id) => (Some(id), None),
                Scope::Group(group) => (None, Some(group)),
                Scope::All => (None, None),
            };
        }
        set(&mut endpoint.url, self.url);
        set(&mut endpoint.event_types, self.event_types);
        set(&mut endpoint.headers, self.headers);
        set(&mut endpoint.secret, self.secret);
        set(&mut endpoint.secret_next, self.secret_next);
        set(&mut endpoint.ordered, self.ordered);
        set(&mut endpoint.on_dead, self.on_dead);
        set(&mut endpoint.conflict, self.conflict);
        set(&mut endpoint.allow_private, self.allow_private);
        set(&mut endpoint.timeout_ms, self.timeout_ms);
        set(&mut endpoint.retry_max_delay_ms, self.retry_max_delay_ms);
        set(&mut endpoint.max_attempts, self.max_attempts);
        set(&mut endpoint.max_unanswered, self.max_unanswered);
        set(&mut endpoint.count_every_silence, self.count_every_silence);
        set(&mut endpoint.max_age_s, self.max_age_s);
        set(&mut endpoint.in_flight_max, self.in_flight_max);
        set(&mut endpoint.rate_max_per_s, self.rate_max_per_s);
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
}

pub(crate) fn invalid(setting: &'static str, problem: impl Into<String>) -> InvalidSetting {
    InvalidSetting { setting, problem: problem.into() }
}

/// Validates everything that needs no database, and normalizes the URL.
pub fn check(endpoint: &mut Endpoint) -> Result<(), InvalidSetting> {
    check_with_ranges(endpoint, &AddressRanges::default())
}

pub(crate) fn check_with_ranges(endpoint: &mut Endpoint, ranges: &AddressRanges) -> Result<(), InvalidSetting> {
    check_name(&endpoint.name)?;
    endpoint.url = parse_url(&endpoint.url, endpoint.allow_private, ranges)?.into();
    if subscriber_name(&endpoint.url).is_some() && endpoint.format != NATIVE {
        return Err(invalid("format", "in-process subscribers support only the native format"));
    }
    check_secret("secret", &endpoint.secret)?;
    if let Some(secret) = &endpoint.secret_next {
        check_secret("secret_next", secret)?;
    }
    if endpoint.headers.len() > HEADERS_MAX {
        return Err(invalid("headers", format!("more than {HEADERS_MAX} custom headers")));
    }
    for (name, value) in &endpoint.headers {
        check_custom_header_for(&endpoint.format, name, value)
            .map_err(|error| invalid("headers", format!("{name:?}: {error}")))?;
    }
    if endpoint.event_types.as_ref().is_some_and(|types| types.is_empty() || types.iter().any(String::is_empty)) {
        return Err(invalid("event_types", "an event type is empty; leave the setting out to receive every type"));
    }
    for (setting, value, min, max) in [
        ("timeout_ms", endpoint.timeout_ms, 100, 120_000),
        ("retry_max_delay_ms", endpoint.retry_max_delay_ms, 10, 86_400_000),
        ("max_attempts", endpoint.max_attempts, 1, 1_000),
        ("max_unanswered", endpoint.max_unanswered, 1, 100_000),
        ("max_age_s", endpoint.max_age_s, 1, 31_536_000),
        ("in_flight_max", endpoint.in_flight_max, 1, 2_048),
    ] {
        if !(min..=max).contains(&value) {
            return Err(invalid(setting, format!("{value} is not between {min} and {max}")));
        }
    }
    if let Some(rate) = endpoint.rate_max_per_s.filter(|rate| !(1..=100_000).contains(rate)) {
        return Err(invalid("rate_max_per_s", format!("{rate} is not between 1 and 100000")));
    }
    Ok(())
}

/// The maximum number of custom headers per endpoint.
pub const HEADERS_MAX: usize = 32;

fn check_name(name: &str) -> Result<(), InvalidSetting> {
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
/// addresses of a host name are checked later, on every connect.
pub fn check_url(url: &str, allow_private: bool) -> Result<Url, InvalidSetting> {
    parse_url(url, allow_private, &AddressRanges::default())
}

fn parse_url(url: &str, allow_private: bool, ranges: &AddressRanges) -> Result<Url, InvalidSetting> {
    let fault = |problem: String| invalid("url", problem);
    let url = url.trim();
    let masked = mask::url(&credentials::redact(url));
    if url.contains(|c: char| c.is_ascii_control() || c.is_whitespace()) {
        return Err(fault("it contains white space or control characters".into()));
    }
    let parsed = Url::parse(url).map_err(|error| fault(format!("{masked:?} is not a valid URL: {error}")))?;
    if let Some(name) = subscriber_name(url) {
        check_name(name).map_err(|error| fault(format!("subscriber {}", error.problem)))?;
        return Ok(parsed);
    }
    if !matches!(parsed.scheme(), "http" | "https") {
        return Err(fault(format!("{masked:?} must begin with http:// or https://")));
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
        Some(host) if !allow_private => Err(fault(format!(
            "{host} is not a public address; use --allow-private to allow loopback and private addresses, or \
             --allow-range for one network"
        ))),
        _ => Ok(parsed),
    }
}

pub(crate) fn new_secret_text() -> Result<SecretString, String> {
    let secret = generate_secret().map_err(|error| format!("cannot generate a random secret: {error}"))?;
    Ok(secret.expose_text().into())
}

fn check_secret(setting: &'static str, secret: &SecretString) -> Result<(), InvalidSetting> {
    match Secret::parse(secret.expose_secret()) {
        Ok(_) => Ok(()),
        Err(error) => Err(invalid(setting, error.to_string())),
    }
}

/// The subscriber's name in a URL, or `None` for an HTTP endpoint.
pub(crate) fn subscriber_name(url: &str) -> Option<&str> {
    url.strip_prefix(SUBSCRIBER_SCHEME)
}
