//! Combines a connection string, a service file, the environment and defaults into validated settings.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslNegotiation};

use super::parameters::{KNOWN, Parameters, SettingsError};
use super::refusals::LastRefusal;
use super::tls::{self, TlsMode, TlsSettings};
use super::{files, syntax};
use crate::postgres::master_keys::MasterKeys;
use crate::postgres::schema::Schema;

/// These differ from libpq's defaults, with which a service would wait hours for an unreachable server.
const DEFAULTS: [(&str, &str); 4] =
    [("connect_timeout", "5"), ("keepalives_idle", "15"), ("keepalives_interval", "5"), ("tcp_user_timeout", "30000")];

const FILES_IN_HOME: [(&str, &str); 5] = [
    ("passfile", ".pgpass"),
    ("sslrootcert", ".postgresql/root.crt"),
    ("sslcrl", ".postgresql/root.crl"),
    ("sslcert", ".postgresql/postgresql.crt"),
    ("sslkey", ".postgresql/postgresql.key"),
];

/// Where Debian and Red Hat packages look for `pg_service.conf`.
const SYSTEM_DIRECTORIES: [&str; 3] = ["/etc/postgresql-common", "/etc/sysconfig/pgsql", "/etc"];

/// Parameters that the driver cannot honor: the name, the values that are harmless, and the alternative.
const UNSUPPORTED: [(&str, &[&str], &str); 7] = [
    ("gssencmode", &["disable", "prefer"], "use sslmode=verify-full"),
    ("min_protocol_version", &["3.0"], "remove it"),
    ("oauth_issuer", &[], "use a password or a client certificate"),
    ("replication", &["0", "false", "no", "off"], "remove it"),
    ("require_auth", &[], "use channel_binding=require to insist on SCRAM"),
    ("requirepeer", &[], "use a socket directory that only the server can write to"),
    ("scram_client_key", &[], "use a password"),
];

/// Where and how to connect, in libpq's terms. `Display` and `Debug` show the database and its servers, but no secrets.
///
/// ```
/// use surehook_runtime::ConnectionSettings;
///
/// let settings = ConnectionSettings::parse("postgres://app:secret@db1,db2:6432/orders?sslmode=require")?;
/// assert_eq!(settings.to_string(), r#"database "orders" at db1:5432, db2:6432"#);
/// # Ok::<(), surehook_runtime::SettingsError>(())
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct ConnectionSettings {
    parameters: Parameters,
    schema: Option<Schema>,
    master_keys: Option<MasterKeys>,
    pub(crate) trusts_new_addresses: bool,
    /// Shared by all pools that are made from these settings, so that they make room for each other.
    pub(crate) last_refusal: LastRefusal,
    /// The driver's settings that all servers share.
    pub(super) driver: Config,
    pub(super) servers: Vec<Server>,
    pub(super) tls: TlsSettings,
    pub(super) target: Target,
    pub(super) random_order: bool,
    /// The limit for each address, including TLS and authentication.
    pub(super) timeout: Duration,
}

/// One entry of the host list.
#[derive(Clone, Debug)]
pub(super) struct Server {
    pub(super) host: String,
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
}

/// The values of `target_session_attrs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

const TARGETS: [(&str, Target); 6] = [
    ("any", Target::Any),
    ("read-write", Target::ReadWrite),
    ("read-only", Target::ReadOnly),
    ("primary", Target::Primary),
    ("standby", Target::Standby),
    ("prefer-standby", Target::PreferStandby),
];

impl ConnectionSettings {
    /// Reads a URL or keyword/value string. Ignores `PG*` variables and the files in the home directory.
    pub fn parse(text: &str) -> Result<Self, SettingsError> {
        Self::combine(text, &|_| None, None)
    }

    /// Reads a URL or keyword/value string, and completes it as psql does: from the service file, `PG*` variables,
    /// `~/.pgpass` and `~/.postgresql`.
    #[expect(clippy::disallowed_methods, reason = "the caller asks for the variables of libpq")]
    pub fn with_environment(text: &str) -> Result<Self, SettingsError> {
        Self::combine(text, &|name| std::env::var_os(name), std::env::home_dir())
    }

    /// Makes `schema` the whole search path of every session, also behind a transaction pooler.
    #[must_use]
    pub fn in_schema(self, schema: Schema) -> Self {
        Self { schema: Some(schema), ..self }
    }

    /// The schema given to [`Self::in_schema`]. Without one, the server's search path applies.
    pub fn schema(&self) -> Option<&Schema> {
        self.schema.as_ref()
    }

    /// Supplies the keys for a database whose secrets are encrypted.
    #[must_use]
    pub fn with_master_keys(self, keys: MasterKeys) -> Self {
        Self { master_keys: Some(keys), ..self }
    }

    /// The keys given to [`Self::with_master_keys`].
    pub fn master_keys(&self) -> Option<&MasterKeys> {
        self.master_keys.as_ref()
    }

    /// Lets workers send at an address that the database does not know, although that may be a physical clone's.
    #[must_use]
    pub fn trusting_new_addresses(self, trusts_new_addresses: bool) -> Self {
        Self { trusts_new_addresses, ..self }
    }

    /// One address for each listed host, with all that selects a server there. Names are not resolved, because a
    /// failover can change their meaning.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let database = self.driver.get_dbname().unwrap_or_default();
        // A pooler that a provider's customers share selects the server by the end of the user name.
        let tenant = self.user().rsplit_once('.').map(|(_, tenant)| format!("{tenant}@")).unwrap_or_default();
        let address = |server: &Server| {
            let host = server.address.map_or_else(|| server.host.to_lowercase(), |address| address.to_string());
            format!("{tenant}{}:{}/{database}", host.trim_end_matches(['.', '/']), server.port)
        };
        self.servers.iter().map(address).collect()
    }

    /// The role that connects.
    pub fn user(&self) -> &str {
        self.driver.get_user().unwrap_or_default()
    }

    /// The variables that pass these settings to a libpq program, including the password. An older libpq ignores those
    /// that it does not know. Use them together with [`Self::libpq_argument`].
    pub fn libpq_environment(&self) -> Vec<(&'static str, OsString)> {
        let resolved = KNOWN.iter().filter(|(name, _)| *name != "service");
        resolved
            .filter_map(|(name, variable)| Some(((*variable)?, OsStr::from_bytes(self.parameters.bytes(name)?).into())))
            .collect()
    }

    /// Whether a libpq program must be given `sslmode=require`, because no mode is set and a listed host has a public
    /// address.
    #[doc(hidden)]
    pub async fn requires_tls_by_default(&self) -> bool {
        for server in &self.servers {
            let addresses = server.resolve().await.unwrap_or_default();
            if addresses.into_iter().any(|address| self.tls.is_required_by_default(address)) {
                return true;
            }
        }
        false
    }

    /// A connection string with the settings that have no environment variable. It contains no secrets.
    pub fn libpq_argument(&self) -> String {
        let names = ["keepalives", "keepalives_count", "keepalives_idle", "keepalives_interval", "tcp_user_timeout"];
        let pairs = names.iter().filter_map(|name| Some(format!("{name}={}", self.parameters.text(name)?)));
        pairs.collect::<Vec<_>>().join(" ")
    }

    /// With `sslrootcert=system`, the DER certificates that it selects. libpq before version 16 needs them as a file.
    pub fn system_roots(&self) -> Option<Vec<Vec<u8>>> {
        let is_system = self.parameters.text("sslrootcert") == Some(tls::SYSTEM);
        is_system.then(|| tls::system_roots().iter().map(|certificate| certificate.to_vec()).collect())
    }

    /// Whether this environment variable holds a credential of these settings, or leads to one: as one of libpq's
    /// variables, or as a connection string with the same password.
    #[doc(hidden)]
    pub fn has_credential_in(&self, name: &str, value: &OsStr) -> bool {
        let password = self.parameters.bytes("password");
        let is_value_of = |parameter| self.parameters.bytes(parameter) == Some(value.as_bytes());
        match name {
            "PGPASSWORD" => is_value_of("password"),
            "PGPASSFILE" => password.is_none() && is_value_of("passfile"),
            "PGSSLCERT" => is_value_of("sslcert"),
            "PGSSLKEY" => is_value_of("sslkey"),
            // A service can have a password.
            "PGSERVICE" => is_value_of("service"),
            "PGSERVICEFILE" => self.parameters.bytes("service").is_some(),
            _ => {
                let other = value.to_str().and_then(|text| syntax::parse(text).ok());
                password.is_some() && other.is_some_and(|other| other.bytes("password") == password)
            }
        }
    }

    /// The password for one server, or why there is none. Rereads the password file, so that passwords can be rotated.
    pub(super) fn password(&self, server: &Server) -> Result<Vec<u8>, String> {
        if let Some(password) = self.parameters.bytes("password") {
            return Ok(password.to_vec());
        }
        let file = self.parameters.text("passfile").ok_or("no password file is configured")?;
        let host = if server.host == default_socket_directory() { "localhost" } else { &server.host };
        let text = |name| self.parameters.text(name).unwrap_or_default();
        files::password(file, [host, &server.port.to_string(), text("dbname"), text("user")])
    }

    fn combine(
        text: &str,
        variable: &dyn Fn(&str) -> Option<OsString>,
        home: Option<PathBuf>,
    ) -> Result<Self, SettingsError> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let mut parameters = syntax::parse(text)?;
        if let Some(service) = variable("PGSERVICE") {
            parameters.inherit("service", service.as_bytes())?;
        }
        if let Some(service) = parameters.text("service").map(str::to_owned) {
            files::inherit_service(&mut parameters, &service, &service_files(&variable, home.as_deref()))?;
        }
        for (name, value) in KNOWN.iter().filter_map(|(name, key)| Some((name, variable((*key)?)?))) {
            parameters.inherit(name, value.as_bytes())?;
        }
        if variable("PGREQUIRESSL").is_some_and(|value| value == "1") {
            parameters.inherit("sslmode", b"require")?;
        }
        apply_defaults(&mut parameters, home.as_deref())?;
        Self::validate(parameters)
    }

    fn validate(parameters: Parameters) -> Result<Self, SettingsError> {
        for (name, harmless, alternative) in UNSUPPORTED {
            if parameters.text(name).is_some_and(|value| !harmless.contains(&value)) {
                return Err(SettingsError::new(format!("the {name} setting is not supported; {alternative}")));
            }
        }
        let driver = driver_config(&parameters)?;
        let tls = TlsSettings::new(&parameters)?;
        if driver.get_ssl_negotiation() == SslNegotiation::Direct && tls.mode < TlsMode::Require {
            return Err(SettingsError::new("sslnegotiation=direct needs sslmode=require, verify-ca or verify-full"));
        }
        let timeout_s = parameters.number("connect_timeout")?.filter(|seconds| *seconds > 0);
        Ok(Self {
            driver,
            tls,
            servers: servers(&parameters)?,
            target: parameters.choice("target_session_attrs", &TARGETS)?,
            random_order: parameters.choice("load_balance_hosts", &[("disable", false), ("random", true)])?,
            timeout: timeout_s.map_or(Duration::MAX, |seconds| Duration::from_secs(seconds.into())),
            parameters,
            schema: None,
            master_keys: None,
            trusts_new_addresses: false,
            last_refusal: LastRefusal::default(),
        })
    }
}

impl fmt::Display for ConnectionSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers: Vec<String> = self.servers.iter().map(Server::to_string).collect();
        if let Some(schema) = &self.schema {
            write!(f, "schema {} of ", schema.quoted())?;
        }
        write!(f, "database {:?} at {}", self.driver.get_dbname().unwrap_or_default(), servers.join(", "))
    }
}

impl fmt::Debug for ConnectionSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Server {
    pub(super) fn is_socket(&self) -> bool {
        self.host.starts_with('/')
    }

    /// Its addresses. `None` stands for a Unix socket.
    pub(super) async fn resolve(&self) -> std::io::Result<Vec<Option<IpAddr>>> {
        if self.is_socket() || self.address.is_some() {
            return Ok(vec![self.address]);
        }
        let found = tokio::net::lookup_host((self.host.as_str(), self.port)).await?;
        Ok(found.map(|address| Some(address.ip())).collect())
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            host if self.is_socket() => write!(f, "{host}/.s.PGSQL.{}", self.port),
            host if host.contains(':') => write!(f, "[{host}]:{}", self.port),
            host => write!(f, "{host}:{}", self.port),
        }
    }
}

fn service_files(variable: &dyn Fn(&str) -> Option<OsString>, home: Option<&Path>) -> Vec<PathBuf> {
    let personal = variable("PGSERVICEFILE").map(PathBuf::from).or_else(|| Some(home?.join(".pg_service.conf")));
    let directories = match variable("PGSYSCONFDIR") {
        Some(directory) => vec![PathBuf::from(directory)],
        None => SYSTEM_DIRECTORIES.map(PathBuf::from).into(),
    };
    personal.into_iter().chain(directories.iter().map(|directory| directory.join("pg_service.conf"))).collect()
}

fn apply_defaults(parameters: &mut Parameters, home: Option<&Path>) -> Result<(), SettingsError> {
    let user = parameters.text("user").map(str::to_owned).or_else(|| whoami::username().ok());
    let user = user.ok_or_else(|| SettingsError::new("the operating system account has no name; set user"))?;
    for (name, value) in DEFAULTS.into_iter().chain([("user", user.as_str()), ("dbname", user.as_str())]) {
        parameters.set_default(name, value);
    }
    if parameters.text("hostaddr").is_none() {
        parameters.set_default("host", default_socket_directory());
    }
    if parameters.text("sslrootcert") == Some(tls::SYSTEM) {
        parameters.set_default("sslmode", "verify-full");
    }
    let Some(home) = home else { return Ok(()) };
    for (name, file) in FILES_IN_HOME {
        if name != "sslcrl" || parameters.text("sslcrldir").is_none() {
            parameters.set_default(name, &home.join(file).to_string_lossy());
        }
    }
    Ok(())
}

/// libpq has this compiled in: distribution packages use the first, builds from source the second.
fn default_socket_directory() -> &'static str {
    const PACKAGED: &str = "/var/run/postgresql";
    if Path::new(PACKAGED).is_dir() { PACKAGED } else { "/tmp" }
}

fn servers(parameters: &Parameters) -> Result<Vec<Server>, SettingsError> {
    let hosts = parameters.list("host");
    let addresses = parameters.list("hostaddr");
    let ports = parameters.list("port");
    let count = hosts.len().max(addresses.len());
    if !hosts.is_empty() && !addresses.is_empty() && hosts.len() != addresses.len() {
        return Err(SettingsError::invalid("hostaddr", "one address for each host"));
    }
    if ports.len() > 1 && ports.len() != count {
        return Err(SettingsError::invalid("port", "one port, or one for each host"));
    }
    let server = |index: usize| {
        let address = addresses.get(index).filter(|text| !text.is_empty()).map(|text| text.parse::<IpAddr>());
        let address = address.transpose().map_err(|_| SettingsError::invalid("hostaddr", "an IP address"))?;
        let port = ports.get(index).or(ports.first()).filter(|text| !text.is_empty());
        let port = port.map_or(Some(5432), |text| text.trim().parse().ok()).filter(|port| *port > 0);
        let port = port.ok_or_else(|| SettingsError::invalid("port", "a number from 1 to 65535"))?;
        let host = match (hosts.get(index).copied().unwrap_or_default(), address) {
            (host, Some(address)) if host.is_empty() || host.starts_with('/') => address.to_string(),
            ("", None) => default_socket_directory().to_owned(),
            (host, _) => host.to_owned(),
        };
        Ok(Server { host, address, port })
    };
    (0..count).map(server).collect()
}

fn driver_config(parameters: &Parameters) -> Result<Config, SettingsError> {
    let mut config = Config::new();
    config.user(parameters.text("user").unwrap_or_default()).dbname(parameters.text("dbname").unwrap_or_default());
    if let Some(options) = parameters.text("options") {
        config.options(options);
    }
    if let Some(name) = parameters.text("application_name").or(parameters.text("fallback_application_name")) {
        config.application_name(name);
    }
    let bindings = [
        ("prefer", ChannelBinding::Prefer),
        ("require", ChannelBinding::Require),
        ("disable", ChannelBinding::Disable),
    ];
    config.channel_binding(parameters.choice("channel_binding", &bindings)?);
    let negotiations = [("postgres", SslNegotiation::Postgres), ("direct", SslNegotiation::Direct)];
    config.ssl_negotiation(parameters.choice("sslnegotiation", &negotiations)?);
    config.keepalives(parameters.number("keepalives")? != Some(0));
    // Zero selects the operating system's default.
    let positive = |name| parameters.number(name).map(|number| number.filter(|number| *number > 0));
    if let Some(seconds) = positive("keepalives_idle")? {
        config.keepalives_idle(Duration::from_secs(seconds.into()));
    }
    if let Some(seconds) = positive("keepalives_interval")? {
        config.keepalives_interval(Duration::from_secs(seconds.into()));
    }
    if let Some(count) = positive("keepalives_count")? {
        config.keepalives_retries(count);
    }
    if let Some(milliseconds) = positive("tcp_user_timeout")? {
        config.tcp_user_timeout(Duration::from_millis(milliseconds.into()));
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUBLIC: &str = "8.8.8.8";

    /// Opens no connection.
    fn mode_at(address: &str, text: &str, variables: &[(&str, &str)]) -> TlsMode {
        let variable = |name: &str| variables.iter().find(|(set, _)| *set == name).map(|(_, value)| value.into());
        let settings = ConnectionSettings::combine(text, &variable, None).unwrap();
        settings.tls.mode_at(address.parse().ok())
    }

    #[test]
    fn without_a_mode_only_a_public_address_needs_tls() {
        for text in ["host=db", "host=db sslmode=''"] {
            for address in [PUBLIC, "::ffff:8.8.8.8", "2606:4700:4700::1111"] {
                assert_eq!(mode_at(address, text, &[]), TlsMode::Require, "{address}");
            }
            for address in ["127.0.0.1", "::1", "10.0.0.1", "172.17.0.2", "100.64.0.1", "::ffff:10.0.0.1", "fd12::1"] {
                assert_eq!(mode_at(address, text, &[]), TlsMode::Prefer, "{address}");
            }
            assert_eq!(mode_at("a socket", text, &[]), TlsMode::Disable);
        }
    }

    #[test]
    fn a_mode_from_any_source_applies_to_a_public_address() {
        let services = std::env::temp_dir().join(format!("surehook-services-{}", std::process::id()));
        std::fs::write(&services, "[hooks]\nsslmode=allow\n").unwrap();
        let of_service = mode_at(PUBLIC, "service=hooks", &[("PGSERVICEFILE", services.to_str().unwrap())]);
        std::fs::remove_file(services).unwrap();
        assert_eq!(of_service, TlsMode::Allow);

        assert_eq!(mode_at(PUBLIC, "postgres://db?sslmode=disable", &[]), TlsMode::Disable);
        assert_eq!(mode_at(PUBLIC, "sslmode=prefer", &[]), TlsMode::Prefer);
        assert_eq!(mode_at(PUBLIC, "requiressl=0", &[]), TlsMode::Prefer);
        assert_eq!(mode_at(PUBLIC, "sslrootcert=system", &[]), TlsMode::VerifyFull);
        assert_eq!(mode_at(PUBLIC, "host=db", &[("PGSSLMODE", "disable")]), TlsMode::Disable);
    }

    #[tokio::test]
    async fn a_libpq_program_needs_tls_if_any_listed_address_does() {
        for (text, expected) in [
            ("hostaddr=10.0.0.1,8.8.8.8", true),
            ("hostaddr=10.0.0.1,8.8.8.8 sslmode=prefer", false),
            ("hostaddr=10.0.0.1", false),
            ("host=/run/postgresql", false),
        ] {
            assert_eq!(ConnectionSettings::parse(text).unwrap().requires_tls_by_default().await, expected, "{text}");
        }
    }
}
