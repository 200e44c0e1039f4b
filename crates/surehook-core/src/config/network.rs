//! The sections `[http]`, `[metrics]` and `[outbound]`.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use surehook_outbox::http::Proxy;
use surehook_outbox::model::ranges::AddressRanges;

use super::input::{Hidden, InvalidKey};

pub const DEFAULT_LISTEN: &str = "127.0.0.1:8080";
pub(crate) const DEFAULT_CONNECTIONS_MAX: usize = 1024;
const CONNECTIONS_MIN: usize = 16;

section! {
    /// The listener for Git, the API and the dashboard.
    pub struct HttpConfig {
        /// The address of `serve`. Also `--listen`.
        pub listen: String = DEFAULT_LISTEN.into(),
        /// A PEM certificate chain for HTTPS. Also `--tls-cert`.
        pub tls_cert_file: String = String::new(),
        /// Its private key. Also `--tls-key`.
        pub tls_key_file: String = String::new(),
        /// The most open connections, at least 16.
        pub connections_max: usize = DEFAULT_CONNECTIONS_MAX,
        /// A client's further failures get 429. 0: no limit.
        pub auth_failures_per_minute: u32 = 60,
        /// Addresses or ranges whose `X-Forwarded-For` is trusted.
        pub trusted_proxies: Vec<String> = Vec::new(),
    }
}

section! {
    /// Prometheus metrics.
    pub struct MetricsConfig {
        /// Serves `/metrics` only on this address. Also `--metrics-listen`.
        pub listen: String = String::new(),
        /// The most endpoints with their own series.
        pub endpoints_max: u16 = 100,
    }
}

/// Outgoing webhook connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct OutboundConfig {
    /// An HTTP proxy for webhooks and fetches.
    pub proxy: Hidden,
    /// Domains, addresses and ranges to reach directly.
    pub no_proxy: Vec<String>,
}

impl HttpConfig {
    pub fn address(&self) -> Result<SocketAddr, String> {
        super::input::listen_address(&self.listen).map_err(|reason| format!("http.listen: {reason}"))
    }

    pub fn has_tls(&self) -> bool {
        !self.tls_cert_file.is_empty()
    }

    pub fn scheme(&self) -> &'static str {
        if self.has_tls() { "https" } else { "http" }
    }

    pub fn trusted_ranges(&self) -> Result<AddressRanges, String> {
        AddressRanges::parse(&self.trusted_proxies).map_err(|reason| format!("http.trusted_proxies: {reason}"))
    }
}

impl MetricsConfig {
    pub fn address(&self) -> Result<Option<SocketAddr>, String> {
        let address = (!self.listen.is_empty()).then(|| super::input::listen_address(&self.listen));
        address.transpose().map_err(|reason| format!("metrics.listen: {reason}"))
    }
}

impl OutboundConfig {
    /// Sends this process's webhooks through the proxy, if one is set.
    pub fn apply(&self) -> Result<(), String> {
        let from_environment = self.parse("SUREHOOK_PROXY", &std::env::var("SUREHOOK_PROXY").unwrap_or_default())?;
        if let Some(proxy) = from_environment.or(self.configured()?) {
            proxy.install();
        }
        Ok(())
    }

    fn configured(&self) -> Result<Option<Proxy>, String> {
        self.parse("outbound.proxy", &self.proxy.0)
    }

    fn parse(&self, setting: &str, url: &str) -> Result<Option<Proxy>, String> {
        let proxy = (!url.is_empty()).then(|| Proxy::new(url, &self.no_proxy));
        proxy.transpose().map_err(|reason| format!("{setting}: {reason}"))
    }
}

/// The name of a variable that sets a proxy for other programs, if this process has one. surehook ignores them.
pub fn ignored_proxy_variable() -> Option<&'static str> {
    let names = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"];
    names.into_iter().find(|name| super::variable(name).is_some())
}

pub(super) fn check(http: &HttpConfig, metrics: &MetricsConfig, outbound: &OutboundConfig) -> Result<(), InvalidKey> {
    if http.tls_cert_file.is_empty() != http.tls_key_file.is_empty() {
        let given = if http.has_tls() { "http.tls_cert_file" } else { "http.tls_key_file" };
        return Err(InvalidKey::new(given, "set both http.tls_cert_file and http.tls_key_file, or neither"));
    }
    if http.connections_max < CONNECTIONS_MIN {
        return Err(InvalidKey::stating("http.connections_max", format!("must be at least {CONNECTIONS_MIN}")));
    }
    http.address().map_err(|message| InvalidKey::new("http.listen", message))?;
    http.trusted_ranges().map_err(|message| InvalidKey::new("http.trusted_proxies", message))?;
    metrics.address().map_err(|message| InvalidKey::new("metrics.listen", message))?;
    outbound.configured().map(drop).map_err(|message| InvalidKey::new("outbound.proxy", message))
}
