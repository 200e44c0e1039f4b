//! Opens one connection: tries each address of each host, with and without TLS as `sslmode` allows.

use std::error::Error as _;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use futures_util::future::{Either, join_all, select, select_ok};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{AsyncMessage, Client, Config, Error, NoTls, SimpleQueryMessage, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::settings::{ConnectionSettings, Server, Target};
use super::tls::{self, TlsMode};
use super::verifier::Handshake;
use crate::error::{error_chain, sources, system_code, tls_code};
use crate::statement;

/// After this long without a connection, all hosts are asked at once. It is shorter than every deadline of a caller.
const ASK_ALL_AFTER: Duration = Duration::from_secs(1);

/// The driver exposes this cause only as text.
const TLS_UNSUPPORTED: &str = "server does not support TLS";

/// A client, and the stream that must be polled to perform its I/O.
type Opened = (Client, BoxStream<'static, Result<AsyncMessage, Error>>);

/// Why no connection was opened.
#[derive(Debug)]
pub(crate) enum ConnectError {
    /// The server rejected the login or a session setting.
    Rejected(Error),
    /// The cause, with the remedy if one is known, and its code.
    Failed(String, Option<&'static str>),
}

/// A listed host that needs TLS because its address is public, and with which no such connection was opened.
#[derive(Clone, Debug)]
pub struct HostWithoutTls {
    /// Its name and port.
    pub host: String,
    /// The cause, with the remedy if one is known.
    pub reason: String,
    /// It has responded, and TLS is the obstacle. Otherwise it may only be stopped.
    pub is_confirmed: bool,
}

#[derive(Debug)]
pub(crate) struct Connector {
    settings: ConnectionSettings,
    application_name: String,
    unverified: AtomicBool,
    /// The position of the server to try first, if only the primary will do.
    first: AtomicUsize,
}

impl Connector {
    pub(crate) fn new(settings: ConnectionSettings, default_application_name: &str) -> Self {
        let application_name = settings.driver.get_application_name().unwrap_or(default_application_name).to_owned();
        Self { settings, application_name, unverified: AtomicBool::new(false), first: AtomicUsize::new(0) }
    }

    pub(crate) fn settings(&self) -> &ConnectionSettings {
        &self.settings
    }

    /// Whether a server offered TLS and was used without verifying its certificate.
    pub(crate) fn skipped_verification(&self) -> bool {
        self.unverified.load(Ordering::Relaxed)
    }

    /// Connects to the first suitable server. `purpose` is appended to the application name.
    pub(crate) async fn connect(&self, purpose: &str) -> Result<Opened, ConnectError> {
        let mut config = self.settings.driver.clone();
        config.application_name(format!("{} {purpose}", self.application_name).trim_end());
        let in_order = Box::pin(self.connect_in_order(&config));
        match select(in_order, Box::pin(self.find_primary(&config))).await {
            Either::Left((result, _)) => result,
            Either::Right((Some(opened), _)) => Ok(opened),
            Either::Right((None, in_order)) => in_order.await,
        }
    }

    /// Connects to each listed address at which TLS is required by default, also to those that only a failover would use.
    pub(crate) async fn find_hosts_without_tls(&self) -> Vec<HostWithoutTls> {
        let mut probes = Vec::new();
        for server in &self.settings.servers {
            probes.push(self.probe_public_addresses(server));
        }
        join_all(probes).await.into_iter().flatten().collect()
    }

    async fn probe_public_addresses(&self, server: &Server) -> Option<HostWithoutTls> {
        let mut probes = Vec::new();
        for address in self.within_timeout(self.addresses(server)).await.unwrap_or_default() {
            if self.settings.tls.is_required_by_default(address) {
                probes.push(self.probe_tls(server, address));
            }
        }
        join_all(probes).await.into_iter().flatten().max_by_key(|host| host.is_confirmed)
    }

    /// `None` if the server accepts TLS, whatever it then says to the login.
    async fn probe_tls(&self, server: &Server, address: Option<IpAddr>) -> Option<HostWithoutTls> {
        let mut config = self.settings.driver.clone();
        self.select_server(&mut config, server);
        if let Some(address) = address {
            config.hostaddr(address);
        }

        let handshake = Arc::new(Handshake::default());
        let attempt = async { Ok(self.open_encrypted(config, SslMode::Require, server, &handshake).await) };
        let (error, is_confirmed) = match self.within_timeout(attempt).await {
            Ok(Ok(_)) => return None,
            Ok(Err(failure)) => {
                let is_confirmed = failure.involved_tls;
                (failure.with_remedy_for_default(), is_confirmed)
            }
            Err(timeout) => (timeout, false),
        };
        match error {
            ConnectError::Rejected(_) => None,
            ConnectError::Failed(reason, _) => Some(HostWithoutTls { host: server.to_string(), reason, is_confirmed }),
        }
    }

    /// Keeps a silent host from hiding the primary behind it. It accepts no standby, because the host may only be slow.
    async fn find_primary(&self, config: &Config) -> Option<Opened> {
        let target = match self.settings.target {
            _ if self.settings.servers.len() < 2 => return None,
            Target::Any | Target::ReadWrite => Target::ReadWrite,
            Target::Primary => Target::Primary,
            Target::ReadOnly | Target::Standby | Target::PreferStandby => return None,
        };
        tokio::time::sleep(ASK_ALL_AFTER).await;
        let mut attempts = Vec::new();
        for (position, server) in self.settings.servers.iter().enumerate() {
            attempts.push(Box::pin(async move {
                self.connect_server(config.clone(), server, target).await.map(|opened| (position, opened))
            }));
        }
        let ((position, opened), _) = select_ok(attempts).await.ok()?;
        self.first.store(position, Ordering::Relaxed);
        Some(opened)
    }

    async fn connect_in_order(&self, config: &Config) -> Result<Opened, ConnectError> {
        let passes = match self.settings.target {
            Target::PreferStandby => vec![Target::Standby, Target::Any],
            target => vec![target],
        };
        let mut rejection = None;
        let mut reasons = Vec::new();
        let mut first_code = None;
        for target in passes {
            for (position, server) in self.servers(target) {
                // Set in advance, so that a caller that gives up on a dead server starts with another one next time.
                self.first.store(position + 1, Ordering::Relaxed);
                match self.connect_server(config.clone(), server, target).await {
                    Ok(opened) => {
                        self.first.store(position, Ordering::Relaxed);
                        return Ok(opened);
                    }
                    Err(ConnectError::Rejected(error)) => rejection = rejection.or(Some(error)),
                    Err(ConnectError::Failed(reason, code)) => {
                        reasons.push(format!("at {server}: {reason}"));
                        first_code = first_code.or(code);
                    }
                }
            }
        }
        Err(rejection.map_or_else(|| ConnectError::Failed(reasons.join("; "), first_code), ConnectError::Rejected))
    }

    /// The servers with their positions, in the order to try them. There is only one primary, so the search for it can
    /// start where the last one ended.
    fn servers(&self, target: Target) -> Vec<(usize, &Server)> {
        let mut servers = Vec::from_iter(self.settings.servers.iter().enumerate());
        if !matches!(target, Target::ReadWrite | Target::Primary) || self.settings.random_order {
            return self.ordered(servers);
        }
        let first = self.first.load(Ordering::Relaxed).checked_rem(servers.len());
        servers.rotate_left(first.unwrap_or(0));
        servers
    }

    async fn connect_server(
        &self,
        mut config: Config,
        server: &Server,
        target: Target,
    ) -> Result<Opened, ConnectError> {
        self.select_server(&mut config, server);
        let mut failures = Vec::new();
        for address in self.within_timeout(self.addresses(server)).await? {
            let mut config = config.clone();
            if let Some(address) = address {
                config.hostaddr(address);
            }
            let attempt = async { check_target(self.negotiate(config, server, address).await?, target).await };
            match self.within_timeout(attempt).await {
                Ok(opened) => return Ok(opened),
                Err(failure) => failures.push(failure),
            }
        }
        let mut reasons = Vec::new();
        let mut first_code = None;
        for failure in failures {
            match failure {
                ConnectError::Rejected(_) => return Err(failure),
                ConnectError::Failed(reason, code) => {
                    reasons.push(reason);
                    first_code = first_code.or(code);
                }
            }
        }
        reasons.dedup();
        Err(ConnectError::Failed(reasons.join("; at another address: "), first_code))
    }

    fn select_server(&self, config: &mut Config, server: &Server) {
        config.host(&server.host).port(server.port);
        if let Ok(password) = self.settings.password(server) {
            config.password(password);
        }
    }

    /// `None` stands for a Unix socket.
    async fn addresses(&self, server: &Server) -> Result<Vec<Option<IpAddr>>, ConnectError> {
        match server.resolve().await {
            Ok(found) => Ok(self.ordered(found)),
            Err(error) => Err(ConnectError::Failed(error.to_string(), system_code(&error).or(Some("dns")))),
        }
    }

    async fn negotiate(
        &self,
        config: Config,
        server: &Server,
        address: Option<IpAddr>,
    ) -> Result<Opened, ConnectError> {
        let handshake = Arc::new(Handshake::default());
        let failed = |error| self.explain(error, server);
        let plain = || async { open(config.clone(), SslMode::Disable, NoTls).await.map_err(failed) };
        let encrypted = |mode| self.open_encrypted(config.clone(), mode, server, &handshake);
        let mut fell_back = false;
        let opened = match self.settings.tls.mode_at(address) {
            TlsMode::Disable => plain().await?,
            TlsMode::Allow => match plain().await {
                Err(first @ ConnectError::Rejected(_)) => {
                    encrypted(SslMode::Prefer).await.map_err(|second| more_specific(first, second.error))?
                }
                opened => opened?,
            },
            TlsMode::Prefer => match encrypted(SslMode::Prefer).await {
                Err(first) if first.involved_tls => {
                    fell_back = true;
                    plain().await.map_err(|second| more_specific(first.error, second))?
                }
                opened => opened.map_err(|failure| failure.error)?,
            },
            TlsMode::Require if self.settings.tls.is_required_by_default(address) => {
                encrypted(SslMode::Require).await.map_err(TlsAttemptError::with_remedy_for_default)?
            }
            TlsMode::Require | TlsMode::VerifyCa | TlsMode::VerifyFull => {
                encrypted(SslMode::Require).await.map_err(|failure| failure.error)?
            }
        };
        let is_set = |flag: &AtomicBool| !fell_back && flag.load(Ordering::Relaxed);
        if self.settings.tls.must_send_certificate && !is_set(&handshake.sent_certificate) {
            return Err(ConnectError::Failed(
                "sslcertmode=require is set, but no client certificate was used".into(),
                Some("client_certificate"),
            ));
        }
        if fell_back || (is_set(&handshake.received_certificate) && !is_set(&handshake.verified_certificate)) {
            self.report_unverified(server, !fell_back);
        }
        Ok(opened)
    }

    async fn open_encrypted(
        &self,
        config: Config,
        mode: SslMode,
        server: &Server,
        handshake: &Arc<Handshake>,
    ) -> Result<Opened, TlsAttemptError> {
        let tls = self.settings.tls.client_config(handshake);
        let tls = tls.map_err(|reason| TlsAttemptError {
            error: ConnectError::Failed(reason, Some("tls")),
            involved_tls: true,
        })?;
        open(config, mode, MakeRustlsConnect::new(tls)).await.map_err(|error| {
            // A server that is starting or full is no reason to continue without encryption.
            let is_unrelated = error.code().is_some_and(|code| !code.code().starts_with("28"));
            let began = handshake.received_certificate.load(Ordering::Relaxed) || tls_cause(&error).is_some();
            let is_refused = error.source().is_some_and(|cause| cause.to_string() == TLS_UNSUPPORTED);
            TlsAttemptError { error: self.explain(error, server), involved_tls: is_refused || (began && !is_unrelated) }
        })
    }

    fn report_unverified(&self, server: &Server, encrypted: bool) {
        static LOGGED: Once = Once::new();
        self.unverified.store(true, Ordering::Relaxed);
        LOGGED.call_once(|| {
            tracing::warn!(
                %server,
                encrypted,
                "the PostgreSQL server's certificate is not verified; set sslmode=verify-full and sslrootcert to verify it"
            );
        });
    }

    fn explain(&self, error: Error, server: &Server) -> ConnectError {
        if error.as_db_error().is_some() {
            return ConnectError::Rejected(error);
        }
        if let Some(cause) = tls_cause(&error) {
            return ConnectError::Failed(tls::explain(cause), Some(tls_code(cause)));
        }
        // The driver exposes these causes only as text.
        let cause = error.source().map_or_else(|| error.to_string(), error_chain);
        let code = match cause.as_str() {
            "password missing" => Some("database_password"),
            _ if error.is_closed() => Some("connection_lost"),
            // A server that is not running has no socket file.
            _ => sources(&error).find_map(system_code).map(|code| if code == "missing" { "unreachable" } else { code }),
        };
        let reason = match cause.as_str() {
            "password missing" => {
                let reason = self.settings.password(server).err().unwrap_or_default();
                format!("a password is required (set it in the URL, PGPASSWORD or the password file: {reason})")
            }
            TLS_UNSUPPORTED => format!("{cause} (set ssl = on there, or lower sslmode)"),
            "server did not use channel binding" => format!("{cause} (it needs TLS and scram-sha-256 in pg_hba.conf)"),
            _ => cause,
        };
        ConnectError::Failed(reason, code)
    }

    async fn within_timeout<T>(&self, step: impl Future<Output = Result<T, ConnectError>>) -> Result<T, ConnectError> {
        let timeout = self.settings.timeout;
        let expired = |_| {
            ConnectError::Failed(format!("timed out after {} s (connect_timeout)", timeout.as_secs()), Some("timeout"))
        };
        tokio::time::timeout(timeout, step).await.map_err(expired)?
    }

    fn ordered<T>(&self, mut items: Vec<T>) -> Vec<T> {
        if self.settings.random_order {
            items.sort_by_cached_key(|_| getrandom::u64().unwrap_or_default());
        }
        items
    }
}

struct TlsAttemptError {
    error: ConnectError,
    /// Whether an attempt without TLS could end differently.
    involved_tls: bool,
}

impl TlsAttemptError {
    /// The error of an attempt that only its public address has restricted to TLS.
    fn with_remedy_for_default(self) -> ConnectError {
        match self.error {
            ConnectError::Failed(reason, code) if self.involved_tls => {
                let remedy =
                    "a public address needs TLS unless sslmode is set; to send secrets without it, set sslmode=disable";
                ConnectError::Failed(format!("{reason}; {remedy}"), code)
            }
            error => error,
        }
    }
}

async fn open<Tls>(mut config: Config, mode: SslMode, tls: Tls) -> Result<Opened, Error>
where
    Tls: MakeTlsConnect<Socket>,
    Tls::Stream: Send + 'static,
{
    let (client, mut connection) = Box::pin(config.ssl_mode(mode).connect(tls)).await?;
    Ok((client, stream::poll_fn(move |context| connection.poll_message(context)).boxed()))
}

fn tls_cause(error: &Error) -> Option<&rustls::Error> {
    error.source()?.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref()
}

/// Of two attempts, one usually fails only because pg_hba.conf requires the other kind. Reports the other.
fn more_specific(first: ConnectError, second: ConnectError) -> ConnectError {
    let lacks_rule = |failure: &ConnectError| {
        let ConnectError::Rejected(error) = failure else { return false };
        error.as_db_error().is_some_and(|error| {
            *error.code() == SqlState::INVALID_AUTHORIZATION_SPECIFICATION && error.message().contains("pg_hba.conf")
        })
    };
    if lacks_rule(&first) { second } else { first }
}

#[expect(clippy::disallowed_methods, reason = "it must not prepare a statement")]
async fn check_target((client, mut messages): Opened, target: Target) -> Result<Opened, ConnectError> {
    statement!(IS_READ_ONLY = "SHOW transaction_read_only");
    statement!(IS_STANDBY = "SELECT pg_catalog.pg_is_in_recovery()");
    let (query, wanted, otherwise) = match target {
        Target::Any | Target::PreferStandby => return Ok((client, messages)),
        Target::ReadWrite => (&IS_READ_ONLY, "off", "is read-only"),
        Target::ReadOnly => (&IS_READ_ONLY, "on", "is not read-only"),
        Target::Primary => (&IS_STANDBY, "f", "is a standby"),
        Target::Standby => (&IS_STANDBY, "t", "is not a standby"),
    };
    let closed = async { while let Some(Ok(_)) = messages.next().await {} };
    let rows = match futures_util::future::select(Box::pin(client.simple_query(query.text())), Box::pin(closed)).await {
        Either::Left((rows, _)) => rows.map_err(|error| ConnectError::Failed(error_chain(&error), None))?,
        Either::Right(_) => {
            return Err(ConnectError::Failed("the server closed the connection".into(), Some("connection_lost")));
        }
    };
    if rows.iter().any(|row| matches!(row, SimpleQueryMessage::Row(row) if row.get(0) == Some(wanted))) {
        return Ok((client, messages));
    }
    let code = matches!(target, Target::ReadWrite | Target::Primary).then_some("read_only");
    Err(ConnectError::Failed(format!("the server {otherwise} (target_session_attrs)"), code))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_host_that_refuses_tls_is_told_from_one_that_is_stopped() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let settings = ConnectionSettings::parse(&format!("postgres://{address}")).unwrap();
        let connector = Connector::new(settings, "test");
        let probe = || connector.probe_tls(&connector.settings.servers[0], Some(address.ip()));

        // A server without TLS responds to the eight bytes of the request with N.
        let refuse = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_u64().await.unwrap();
            stream.write_all(b"N").await.unwrap();
        };
        let refusing = tokio::join!(probe(), refuse).0.unwrap();
        assert!(refusing.is_confirmed && refusing.reason.contains("sslmode=disable"), "{refusing:?}");

        drop(listener);
        let stopped = probe().await.unwrap();
        assert!(!stopped.is_confirmed && !stopped.reason.contains("sslmode"), "{stopped:?}");
        assert!(connector.find_hosts_without_tls().await.is_empty(), "a private address needs no TLS");
    }
}
