//! libpq's connection parameters: their names, their environment variables, and typed access to their values.

use std::collections::BTreeMap;
use std::error::Error as _;

use crate::postgres::error::DatabaseError;

/// The parameters of libpq 18 and their environment variables.
pub(super) const KNOWN: &[(&str, Option<&str>)] = &[
    ("application_name", Some("PGAPPNAME")),
    ("channel_binding", Some("PGCHANNELBINDING")),
    ("client_encoding", None),
    ("connect_timeout", Some("PGCONNECT_TIMEOUT")),
    ("dbname", Some("PGDATABASE")),
    ("fallback_application_name", None),
    ("gssdelegation", Some("PGGSSDELEGATION")),
    ("gssencmode", Some("PGGSSENCMODE")),
    ("gsslib", Some("PGGSSLIB")),
    ("host", Some("PGHOST")),
    ("hostaddr", Some("PGHOSTADDR")),
    ("keepalives", None),
    ("keepalives_count", None),
    ("keepalives_idle", None),
    ("keepalives_interval", None),
    ("krbsrvname", Some("PGKRBSRVNAME")),
    ("load_balance_hosts", Some("PGLOADBALANCEHOSTS")),
    ("max_protocol_version", Some("PGMAXPROTOCOLVERSION")),
    ("min_protocol_version", Some("PGMINPROTOCOLVERSION")),
    ("oauth_client_id", None),
    ("oauth_client_secret", None),
    ("oauth_issuer", None),
    ("oauth_scope", None),
    ("options", Some("PGOPTIONS")),
    ("passfile", Some("PGPASSFILE")),
    ("password", Some("PGPASSWORD")),
    ("port", Some("PGPORT")),
    ("replication", None),
    ("require_auth", Some("PGREQUIREAUTH")),
    ("requirepeer", Some("PGREQUIREPEER")),
    ("scram_client_key", None),
    ("scram_server_key", None),
    ("service", Some("PGSERVICE")),
    ("ssl_max_protocol_version", Some("PGSSLMAXPROTOCOLVERSION")),
    ("ssl_min_protocol_version", Some("PGSSLMINPROTOCOLVERSION")),
    ("sslcert", Some("PGSSLCERT")),
    ("sslcertmode", Some("PGSSLCERTMODE")),
    ("sslcompression", Some("PGSSLCOMPRESSION")),
    ("sslcrl", Some("PGSSLCRL")),
    ("sslcrldir", Some("PGSSLCRLDIR")),
    ("sslkey", Some("PGSSLKEY")),
    ("sslkeylogfile", None),
    ("sslmode", Some("PGSSLMODE")),
    ("sslnegotiation", Some("PGSSLNEGOTIATION")),
    ("sslpassword", None),
    ("sslrootcert", Some("PGSSLROOTCERT")),
    ("sslsni", Some("PGSSLSNI")),
    ("target_session_attrs", Some("PGTARGETSESSIONATTRS")),
    ("tcp_user_timeout", None),
    ("user", Some("PGUSER")),
];

const UNKNOWN_PARAMETER: &str = "unknown connection parameter";

/// The connection settings are invalid or unsupported.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct SettingsError {
    message: String,
    /// The driver's error for the same mistake, if it has one. [`DatabaseError::Url`] can hold no other type.
    driver: Option<tokio_postgres::Error>,
    is_unknown_parameter: bool,
}

impl SettingsError {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), driver: None, is_unknown_parameter: false }
    }

    pub(super) fn syntax(message: &str) -> Self {
        Self { driver: driver_error("host"), ..Self::new(message) }
    }

    pub(super) fn invalid(name: &str, expected: &str) -> Self {
        let is_about_value = |error: &tokio_postgres::Error| {
            error.source().is_some_and(|cause| cause.to_string().starts_with("invalid value"))
        };
        let driver = driver_error(&format!("{name}=?")).filter(is_about_value);
        Self { driver, ..Self::new(format!("invalid value for {name}: expected {expected}")) }
    }

    fn unknown(name: &str) -> Self {
        let message = format!("{UNKNOWN_PARAMETER} {name:?}");
        Self { message, driver: driver_error(&format!("{name}=?")), is_unknown_parameter: true }
    }

    /// The message without the name of an unknown parameter, which may be part of a password that was not escaped.
    pub fn without_input(&self) -> &str {
        if self.is_unknown_parameter { UNKNOWN_PARAMETER } else { &self.message }
    }
}

fn driver_error(text: &str) -> Option<tokio_postgres::Error> {
    text.parse::<tokio_postgres::Config>().err()
}

impl From<SettingsError> for DatabaseError {
    fn from(error: SettingsError) -> Self {
        error.driver.map_or(Self::Unsuitable(error.message), Self::Url)
    }
}

/// Values by parameter name. All are UTF-8 except the password.
///
/// An empty value selects the built-in default, and hides the service file and the environment.
#[derive(Clone, Default)]
pub(super) struct Parameters(BTreeMap<&'static str, Vec<u8>>);

impl Parameters {
    pub(super) fn set(&mut self, name: &str, value: &[u8]) -> Result<(), SettingsError> {
        let (name, value): (&str, &[u8]) = match (name, value) {
            ("ssl", b"true") | ("requiressl", b"1") => ("sslmode", b"require"),
            ("requiressl", _) => ("sslmode", b"prefer"),
            // The name that tokio-postgres uses.
            ("keepalives_retries", _) => ("keepalives_count", value),
            _ => (name, value),
        };
        let (name, _) = KNOWN.iter().find(|(known, _)| *known == name).ok_or_else(|| SettingsError::unknown(name))?;
        if value.contains(&0) || (*name != "password" && str::from_utf8(value).is_err()) {
            return Err(SettingsError::invalid(name, "UTF-8 text without NUL bytes"));
        }
        self.0.insert(name, value.to_vec());
        Ok(())
    }

    /// Sets a parameter that no source of higher precedence mentions.
    pub(super) fn inherit(&mut self, name: &str, value: &[u8]) -> Result<(), SettingsError> {
        if self.0.contains_key(name) { Ok(()) } else { self.set(name, value) }
    }

    /// Sets a parameter that is missing or empty.
    pub(super) fn set_default(&mut self, name: &'static str, value: &str) {
        if self.bytes(name).is_none() {
            self.0.insert(name, value.into());
        }
    }

    pub(super) fn bytes(&self, name: &str) -> Option<&[u8]> {
        self.0.get(name).map(Vec::as_slice).filter(|value| !value.is_empty())
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.bytes(name)?).ok()
    }

    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        self.text(name).map_or_else(Vec::new, |text| text.split(',').collect())
    }

    /// A number. Negative values count as zero.
    pub(super) fn number(&self, name: &str) -> Result<Option<u32>, SettingsError> {
        let number = self.text(name).map(|text| text.trim().parse::<i32>()).transpose();
        Ok(number.map_err(|_| SettingsError::invalid(name, "an integer"))?.map(|number| number.max(0).unsigned_abs()))
    }

    /// One of `choices`. The first is the default.
    pub(super) fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<T, SettingsError> {
        let text = self.text(name);
        let chosen = choices.iter().find(|(choice, _)| text.is_none_or(|text| text == *choice));
        chosen.map(|(_, value)| *value).ok_or_else(|| {
            let names: Vec<&str> = choices.iter().map(|(choice, _)| *choice).collect();
            SettingsError::invalid(name, &format!("one of {}", names.join(", ")))
        })
    }
}
