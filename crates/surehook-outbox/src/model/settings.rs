//! The settings of an endpoint, and the one type that changes them.
//!
//! The stored columns, the API's request and response, and the worker's view all follow from [`endpoint_options`].

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use secrecy::{ExposeSecret as _, SecretString};
use surehook_runtime::tls;
use surehook_webhook::envelope::check_custom_header_for;
use surehook_webhook::secret::Secret;
use uuid::Uuid;

use super::client_identity::{ClientIdentity, NewClientIdentity};
use super::endpoint::{
    Conflict, EndpointState, HEADERS_MAX, InvalidSetting, OnDead, Scope, check_name, invalid, parse_url,
    subscriber_name,
};
use super::invalid_reason::InvalidReason;
use super::owner::{self, check_owner};
use super::ranges::AddressRanges;
use super::scope::{self, MULTIPLE, Selector};
use super::send_mode::SendMode;
use super::target::NATIVE;

/// The most PEM text that an endpoint can store, in bytes.
pub const CA_BYTES_MAX: usize = 1024 * 1024;

/// The event type that selects every event of an application, and no push. Only the glob `*` itself selects pushes.
pub const APPLICATION_TYPES: &str = "?*";

/// Long enough for a hook that deploys before it responds. The store gives an alert endpoint a shorter default.
const DEFAULT_TIMEOUT_MS: i32 = 60_000;

const DEADLINE_MAX_S: i32 = 604_800;

/// Calls the macro `$generate` with every option that is one plain column of `endpoints`.
///
/// An option is `column(type in a change) -> stored type`. `parse` validates the first and converts it to the second.
/// `retries` says whether a change can fix a failing delivery, so that waiting deliveries are retried at once.
#[doc(hidden)]
#[macro_export]
macro_rules! __endpoint_options {
    ($generate:ident) => {
        $generate! {
            /// The customer that the endpoint belongs to: a name that the application chooses. Once set, it cannot change.
            owner(String) -> Option<String> { default: None, parse: owner_name, retries: false }
            /// Whether each repository's events are delivered in order.
            ordered(bool) -> bool { default: true, parse: Ok, retries: false }
            /// After a dead letter, `skip` continues with the next delivery and `block` waits for an operator.
            on_dead(String) -> String { default: "skip".into(), parse: one_of(OnDead::WORDS), retries: false }
            /// How a 409 response counts: `auto`, `success`, or `reject` (stored as `strike`).
            conflict(String) -> String { default: "auto".into(), parse: conflict, retries: true }
            /// How a 404 response counts: `auto` is transient if the URL has worked, and `reject` is always a rejection.
            not_found(String) -> String { default: "auto".into(), parse: one_of(&["auto", "reject"]), retries: false }
            /// Whether the URL may resolve to a loopback or private address.
            allow_private(bool) -> bool { default: false, parse: Ok, retries: true }
            /// The timeout of one attempt, up to an hour. By default it is 60 s, or 10 s for alerts.
            timeout_ms(i32) -> i32 { default: DEFAULT_TIMEOUT_MS, parse: between(100, 3_600_000), retries: true }
            /// The longest delay between attempts.
            retry_max_delay_ms(i32) -> i32 { default: 300_000, parse: between(10, 86_400_000), retries: true }
            /// Rejected attempts allowed before dead-lettering.
            max_attempts(i32) -> i32 { default: 5, parse: between(1, 1_000), retries: false }
            /// Timeouts or connection failures allowed before dead-lettering.
            max_unanswered(i32) -> i32 { default: 20, parse: between(1, 100_000), retries: false }
            /// Whether those failures also count while the whole endpoint is down.
            count_every_silence(bool) -> bool { default: false, parse: Ok, retries: false }
            /// How long a delivery is retried.
            max_age_s(i32) -> i32 { default: 259_200, parse: between(1, 31_536_000), retries: false }
            /// How long the endpoint can fail without a success before it is disabled. Setting 0 means never.
            disable_after_s(i32) -> Option<i32> { default: None, parse: disable_after, retries: false }
            /// The most concurrent requests per worker.
            in_flight_max(i32) -> i32 { default: 256, parse: between(1, 2_048), retries: false }
            /// The most requests per second per worker. Setting 0 removes the limit.
            rate_max_per_s(i32) -> Option<i32> { default: None, parse: rate, retries: false }
            /// Statuses that count as success in addition to 2xx.
            accept_statuses(Vec<u16>) -> Vec<i32> { default: Vec::new(), parse: statuses, retries: true }
            /// Text before the digest in `X-Signature`: `sha256=`. Setting `none` removes it.
            signature_prefix(String) -> Option<String> { default: None, parse: signature_prefix, retries: true }
            /// A glob for the context of the commit status that each delivered push must get. `none` removes it and its deadlines.
            expect_status(String) -> Option<String> { default: None, parse: context_glob, retries: false }
            /// The deadline for the first such status, from the delivery. Unset or 0 means 5 minutes.
            expect_within_s(i32) -> Option<i32> { default: None, parse: deadline, retries: false }
            /// The deadline for a final status, from the delivery. It becomes one hour when `expect_status` is first set.
            /// Setting 0 removes it.
            expect_result_within_s(i32) -> Option<i32> { default: None, parse: deadline, retries: false }
            /// The updates that must get that status: `all`, or the `usual` kinds, which their repository's CI server has built.
            expect_builds(String) -> String { default: "all".into(), parse: one_of(&["all", "usual"]), retries: false }
            /// The delivered pull requests that must get that status too: `all`, `no-forks` or `none`.
            expect_pull_requests(String) -> String {
                default: "all".into(), parse: one_of(&["all", "no-forks", "none"]), retries: false
            }
            /// Whether refs that are pushed to one commit together need a build for each `ref`, or one for the `commit`.
            expect_build_per(String) -> String {
                default: "ref".into(), parse: one_of(&["ref", "commit"]), retries: false
            }
            /// When webhooks are sent: `always`, `if-missing` (for a build that has not started by its deadline) or `never`.
            /// The last two need `expect_status`. A new endpoint without a URL gets `never`.
            send(String) -> String { default: "always".into(), parse: one_of(SendMode::WORDS), retries: true }
        }
    };
}
pub use __endpoint_options as endpoint_options;

macro_rules! define_settings {
    ($(
        $(#[$doc:meta])*
        $name:ident($input:ty) -> $stored:ty { default: $default:expr, parse: $parse:expr, retries: $retries:literal }
    )*) => {
        /// Everything that an operator can change about an endpoint, except its routing.
        #[derive(Clone, Debug)]
        #[expect(missing_docs, reason = "each field is the column of the same name, which the schema comments")]
        pub struct Settings {
            pub url: String,
            pub url_credentials: Option<SecretString>,
            pub aggregate_id: Option<String>,
            pub aggregate_group: Option<String>,
            /// Every scope, also one that is stored in the two fields above. Workers do not load it.
            pub scopes: Vec<Selector>,
            /// Workers do not load it.
            pub has_default_scope: bool,
            pub event_types: Option<Vec<String>>,
            pub headers: BTreeMap<String, String>,
            pub secret: SecretString,
            pub secret_next: Option<SecretString>,
            pub ca_certificates: Option<String>,
            pub client_identity: Option<ClientIdentity>,
            pub allowed_ranges: AddressRanges,
            /// Whether the timeout was chosen, and does not follow the default.
            pub timeout_fixed: bool,
            $($(#[$doc])* pub $name: $stored,)*
        }

        /// A change of [`Settings`]. `None` keeps a value, and `Some(None)` removes it.
        #[derive(Clone, Debug, Default)]
        #[expect(missing_docs, reason = "each field changes the setting of the same name")]
        pub struct SettingsChange {
            /// May contain credentials, and replaces the stored ones.
            pub url: Option<String>,
            pub scope: Option<Scope>,
            /// Replaces every scope. Takes precedence over `scope`.
            pub scopes: Option<Vec<Selector>>,
            /// Selects the events of the owner, if the endpoint has one.
            pub use_default_scope: bool,
            pub event_types: Option<Option<Vec<String>>>,
            pub headers: Option<BTreeMap<String, String>>,
            pub secret: Option<SecretString>,
            pub secret_next: Option<Option<SecretString>>,
            /// PEM text. Only its certificates are stored, never a private key.
            pub ca_certificates: Option<Option<String>>,
            pub client_identity: Option<Option<NewClientIdentity>>,
            pub allowed_ranges: Option<Vec<String>>,
            /// Returns to the default timeout.
            pub reset_timeout: bool,
            $(pub $name: Option<$input>,)*
        }

        impl Default for Settings {
            fn default() -> Self {
                Self {
                    url: String::new(),
                    url_credentials: None,
                    aggregate_id: None,
                    aggregate_group: None,
                    scopes: Vec::new(),
                    has_default_scope: false,
                    event_types: None,
                    headers: BTreeMap::new(),
                    secret: SecretString::default(),
                    secret_next: None,
                    ca_certificates: None,
                    client_identity: None,
                    allowed_ranges: AddressRanges::default(),
                    timeout_fixed: false,
                    $($name: $default,)*
                }
            }
        }

        impl SettingsChange {
            fn apply_options(&mut self, settings: &mut Settings) -> Result<(), InvalidSetting> {
                $(set(&mut settings.$name, parsed(stringify!($name), self.$name.take(), $parse)?);)*
                Ok(())
            }

            fn has_option_that_retries(&self) -> bool {
                [$((self.$name.is_some(), $retries)),*].contains(&(true, true))
            }
        }
    };
}
endpoint_options!(define_settings);

/// One row of `endpoints`.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each field is the column of the same name, which the schema comments")]
pub struct StoredEndpoint {
    pub endpoint_id: Uuid,
    pub name: String,
    pub format: String,
    pub state: EndpointState,
    pub state_reason: Option<String>,
    pub disabled_at: Option<Timestamp>,
    pub settings: Settings,
    pub last_success_at: Option<Timestamp>,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

impl Settings {
    /// The defaults of an endpoint with an owner. Its retries take about a day, and it is disabled after five.
    pub fn owned_defaults() -> Self {
        Self { max_attempts: 11, retry_max_delay_ms: 36_000_000, disable_after_s: Some(432_000), ..Self::default() }
    }

    /// Replaces the values that are still the general defaults.
    fn use_owned_defaults(&mut self) {
        let general = Self::default();
        let owned = Self::owned_defaults();
        if self.max_attempts == general.max_attempts {
            self.max_attempts = owned.max_attempts;
        }
        if self.retry_max_delay_ms == general.retry_max_delay_ms {
            self.retry_max_delay_ms = owned.retry_max_delay_ms;
        }
        self.disable_after_s = self.disable_after_s.or(owned.disable_after_s);
    }

    fn use_default_scope(&mut self) {
        let Some(scope) = self.owner.clone().map(Scope::Group) else { return };
        self.scopes = vec![scope.clone().into()];
        (self.aggregate_id, self.aggregate_group) = scope.into_columns();
        self.has_default_scope = true;
    }

    fn default_result_within_s(&self) -> Option<i32> {
        self.expect_status.is_some().then(|| default_result_within_s(self.expect_within_s))
    }

    /// The option `send`.
    pub fn send_mode(&self) -> SendMode {
        SendMode::from_word(&self.send).unwrap_or(SendMode::Always)
    }

    /// Whether it has the scope `*` and no event types, and so chooses neither pushes nor an application's events.
    pub fn selects_everything_by_default(&self) -> bool {
        self.event_types.is_none() && self.scopes.contains(&Scope::All.into())
    }

    /// The subjects of the certificates that are trusted in addition to the system roots.
    pub fn ca_subjects(&self) -> Vec<String> {
        self.ca_certificates.as_deref().map(tls::subjects).unwrap_or_default()
    }

    /// Validates the settings that depend on each other or on the format, and normalizes the URL.
    pub(crate) fn check(&mut self, name: &str, format: &str) -> Result<(), InvalidSetting> {
        check_name(name)?;
        self.check_send_mode()?;
        if !self.url.is_empty() {
            self.url = parse_url(&self.url, self.allow_private, &self.allowed_ranges)?.into();
        }
        if self.owner.is_some() {
            owner::check_settings(self)?;
        }
        if subscriber_name(&self.url).is_some() && format != NATIVE {
            return Err(invalid("format", "in-process subscribers support only the native format"));
        }
        if self.client_identity.is_some() && !self.url.starts_with("https://") {
            return Err(InvalidReason::CertificateWithoutTls.into());
        }
        let secret = |text: &SecretString| Secret::parse(text.expose_secret()).map_err(|error| error.to_string());
        parsed("secret", Some(&self.secret), secret)?;
        parsed("secret_next", self.secret_next.as_ref(), secret)?;
        if self.headers.len() > HEADERS_MAX {
            return Err(invalid("headers", format!("more than {HEADERS_MAX} custom headers")));
        }
        for (name, value) in &self.headers {
            check_custom_header_for(format, name, value)
                .map_err(|error| InvalidReason::Header { name: name.clone(), problem: error.to_string() })?;
        }
        if self.event_types.as_ref().is_some_and(|types| types.is_empty() || types.iter().any(String::is_empty)) {
            let problem = "the list or one of its types is empty; name at least one type, or * for every type";
            return Err(invalid("event_types", problem));
        }
        if self.expect_status.is_none() && self.expect_within_s.or(self.expect_result_within_s).is_some() {
            return Err(invalid("expect_status", "a build deadline needs the context to wait for; * matches any"));
        }
        Ok(())
    }

    fn check_send_mode(&self) -> Result<(), InvalidSetting> {
        let mode = self.send_mode();
        if self.url.is_empty() && mode != SendMode::Never {
            return Err(invalid(
                "url",
                "an endpoint that sends webhooks needs one, which must begin with http:// or https://",
            ));
        }
        if mode == SendMode::Always {
            return Ok(());
        }
        if self.event_types.iter().flatten().any(|name| name == "surehook.alert") {
            return Err(invalid("send", "an endpoint for alerts must always send them"));
        }
        if self.expect_status.is_none() {
            let problem = "an endpoint that does not always send needs the context to wait for; * matches any";
            return Err(invalid("expect_status", problem));
        }
        Ok(())
    }
}

impl SettingsChange {
    /// Whether this change can fix a failing delivery.
    pub fn affects_attempts(&self) -> bool {
        self.url.is_some()
            || self.headers.is_some()
            || self.secret.is_some()
            || self.secret_next.is_some()
            || self.ca_certificates.is_some()
            || self.client_identity.is_some()
            || self.allowed_ranges.is_some()
            || self.reset_timeout
            || self.has_option_that_retries()
    }

    /// Validates each given value on its own, and copies it. [`Settings::check`] validates the result.
    pub(crate) fn apply(mut self, settings: &mut Settings) -> Result<(), InvalidSetting> {
        owner::check_change(settings.owner.as_deref(), self.owner.as_deref())?;
        settings.timeout_fixed |= self.timeout_ms.is_some();
        if self.expect_status.clone().map(context_glob) == Some(Ok(None)) {
            settings.expect_within_s = None;
            settings.expect_result_within_s = None;
        }
        if settings.owner.is_none() && self.owner.is_some() {
            settings.use_owned_defaults();
        }
        let has_default_result_deadline = self.expect_result_within_s.is_none()
            && settings.expect_result_within_s == settings.default_result_within_s();
        self.apply_options(settings)?;
        if has_default_result_deadline {
            settings.expect_result_within_s = settings.default_result_within_s();
        }
        if self.reset_timeout {
            settings.timeout_ms = DEFAULT_TIMEOUT_MS;
            settings.timeout_fixed = false;
        }
        if let Some(url) = self.url {
            settings.url = url;
            settings.url_credentials = None;
        }
        // A caller that reads only `aggregate_group` may write back the marker of a list.
        let is_list = settings.aggregate_group.as_deref() == Some(MULTIPLE);
        let scope = self.scope.filter(|scope| !(is_list && matches!(scope, Scope::Group(group) if group == MULTIPLE)));
        let single = scope.map(|scope| (scope.clone(), vec![Selector::from(scope)]));
        if let Some((scope, scopes)) = parsed("scopes", self.scopes, scope::check)?.or(single) {
            (settings.aggregate_id, settings.aggregate_group) = scope.into_columns();
            // A client that writes back the scope that it has read does not ask for pushes.
            settings.has_default_scope &= settings.scopes == scopes;
            settings.scopes = scopes;
        }
        if self.use_default_scope {
            settings.use_default_scope();
        }
        if let Some(new) = self.client_identity {
            settings.client_identity = new.map(|new| new.parse(settings.client_identity.as_ref())).transpose()?;
        }
        set(&mut settings.event_types, self.event_types);
        set(&mut settings.headers, self.headers);
        set(&mut settings.secret, self.secret);
        set(&mut settings.secret_next, self.secret_next);
        set(&mut settings.ca_certificates, parsed("ca_certificates", self.ca_certificates, certificates)?);
        let ranges = parsed("allowed_ranges", self.allowed_ranges.as_deref(), AddressRanges::parse)?;
        set(&mut settings.allowed_ranges, ranges);
        Ok(())
    }
}

/// The default deadline for a build's result: one hour. A job without a runner stays pending, which only this deadline
/// detects. It applies to a build without a status too, so it follows a deadline for the first status that is as long.
pub fn default_result_within_s(expect_within_s: Option<i32>) -> i32 {
    const HOUR_S: i32 = 3600;
    match expect_within_s {
        Some(within_s) if within_s >= HOUR_S => within_s.saturating_add(HOUR_S).min(DEADLINE_MAX_S),
        _ => HOUR_S,
    }
}

fn set<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

fn parsed<Input, Stored>(
    setting: &'static str,
    input: Option<Input>,
    parse: impl FnOnce(Input) -> Result<Stored, String>,
) -> Result<Option<Stored>, InvalidSetting> {
    input.map(parse).transpose().map_err(|problem| invalid(setting, problem))
}

fn between(min: i32, max: i32) -> impl Fn(i32) -> Result<i32, String> {
    move |value| {
        Some(value).filter(|_| (min..=max).contains(&value)).ok_or(format!("{value} is not between {min} and {max}"))
    }
}

fn one_of(choices: &[&str]) -> impl Fn(String) -> Result<String, String> {
    move |value| match choices.contains(&value.as_str()) {
        true => Ok(value),
        false => Err(format!("{value:?} is not one of {}", choices.join(", "))),
    }
}

fn owner_name(name: String) -> Result<Option<String>, String> {
    check_owner(&name)?;
    Ok(Some(name))
}

fn conflict(value: String) -> Result<String, String> {
    match value.as_str() {
        "reject" | "strike" => Ok(Conflict::Strike.to_string()),
        _ => one_of(&["auto", "success", "reject"])(value),
    }
}

fn rate(value: i32) -> Result<Option<i32>, String> {
    (value != 0).then(|| between(1, 100_000)(value)).transpose()
}

fn context_glob(glob: String) -> Result<Option<String>, String> {
    match glob.trim() {
        "" | "none" => Ok(None),
        glob if glob.chars().count() > 255 || glob.contains(char::is_control) => {
            Err("it must be one line of at most 255 characters".into())
        }
        glob => Ok(Some(glob.into())),
    }
}

fn deadline(seconds: i32) -> Result<Option<i32>, String> {
    (seconds != 0).then(|| between(1, DEADLINE_MAX_S)(seconds)).transpose()
}

fn disable_after(seconds: i32) -> Result<Option<i32>, String> {
    (seconds != 0).then(|| between(1, 31_536_000)(seconds)).transpose()
}

fn statuses(statuses: Vec<u16>) -> Result<Vec<i32>, String> {
    BTreeSet::from_iter(statuses).into_iter().map(i32::from).map(between(200, 599)).collect()
}

fn signature_prefix(prefix: String) -> Result<Option<String>, String> {
    match prefix.as_str() {
        "" | "none" => Ok(None),
        "sha256" | "sha256=" => Ok(Some("sha256=".into())),
        _ => Err("the only supported prefix is sha256=".into()),
    }
}

fn certificates(pem: Option<String>) -> Result<Option<String>, String> {
    if pem.as_ref().is_some_and(|pem| pem.len() > CA_BYTES_MAX) {
        return Err(format!("larger than {CA_BYTES_MAX} bytes"));
    }
    pem.as_deref().map(tls::certificates_only).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_value_is_rejected_under_the_name_of_its_setting() {
        let unchanged = SettingsChange::default;
        for (setting, change) in [
            ("on_dead", SettingsChange { on_dead: Some("stop".into()), ..unchanged() }),
            ("conflict", SettingsChange { conflict: Some(String::new()), ..unchanged() }),
            ("timeout_ms", SettingsChange { timeout_ms: Some(99), ..unchanged() }),
            ("disable_after_s", SettingsChange { disable_after_s: Some(-1), ..unchanged() }),
            ("rate_max_per_s", SettingsChange { rate_max_per_s: Some(-1), ..unchanged() }),
            ("accept_statuses", SettingsChange { accept_statuses: Some(vec![301, 600]), ..unchanged() }),
        ] {
            let error = change.apply(&mut Settings::default()).unwrap_err();
            assert_eq!(error.setting, setting);
        }
    }
}
