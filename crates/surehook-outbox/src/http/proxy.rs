//! Tunnels connections through an explicitly configured HTTP proxy.

use std::io;
use std::sync::Arc;

use http::Uri;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use parking_lot::RwLock;
use tokio::net::TcpStream;
use tower::ServiceExt as _;
use url::Url;

use super::connect::Connector;
use crate::error::error_chain;

static INSTALLED: RwLock<Option<Proxy>> = RwLock::new(None);

/// An HTTP proxy that supports `CONNECT`.
///
/// Unless an endpoint allows every private address, its host is resolved and checked locally, and the proxy is given
/// the checked address instead of the name.
#[derive(Clone, Debug)]
pub struct Proxy(Arc<Matcher>);

impl Proxy {
    /// Parses `http://[USER:PASSWORD@]HOST:PORT`. URLs whose host is in `no_proxy` are reached directly; an entry is a
    /// domain with its subdomains, an IP address or a CIDR range. The error never contains the URL.
    pub fn new(url: &str, no_proxy: &[String]) -> Result<Self, &'static str> {
        const EXPECTED: &str = "expected http://HOST:PORT or http://USER:PASSWORD@HOST:PORT";
        let is_bare = |url: &Url| url.path() == "/" && url.query().is_none() && url.fragment().is_none();
        let url = Url::parse(url).ok().filter(|url| url.scheme() == "http" && is_bare(url)).ok_or(EXPECTED)?;
        // The matcher ignores a URL that it cannot parse, which would bypass the proxy.
        url.as_str().parse::<Uri>().map_err(|_| EXPECTED)?;
        let no_proxy = no_proxy.join(",").replace("*.", ".");
        Ok(Self(Arc::new(Matcher::builder().all(url.as_str()).no(no_proxy).build())))
    }

    /// Uses this proxy for every webhook connection that this process opens from now on.
    pub fn install(self) {
        *INSTALLED.write() = Some(self);
    }
}

/// The proxy through which `destination` must be reached, if any.
pub(super) fn select(destination: &Uri) -> Option<Intercept> {
    INSTALLED.read().as_ref()?.0.intercept(destination)
}

/// Opens a tunnel to `authority`, which is `HOST:PORT`.
pub(super) async fn tunnel(proxy: &Intercept, authority: String) -> io::Result<TcpStream> {
    // The operator chose the proxy, so its own address may be private.
    let mut tunnel = Tunnel::new(proxy.uri().clone(), Connector { allow_private: true });
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    let destination: Uri = authority.parse().map_err(io::Error::other)?;
    match tunnel.oneshot(destination).await {
        Ok(stream) => Ok(stream.into_inner()),
        Err(error) => Err(io::Error::other(format!("proxy {}: {}", proxy.uri(), error_chain(&error)))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_hosts_bypass_the_proxy() {
        let proxy =
            Proxy::new("http://a:hunter2@proxy.test:3128", &["*.corp.test".into(), "10.0.0.0/8".into()]).unwrap();
        let is_proxied = |url| proxy.0.intercept(&Uri::from_static(url)).is_some();
        assert!(is_proxied("https://notcorp.test/") && is_proxied("http://192.168.0.1/"));
        assert!(!is_proxied("https://ci.corp.test/") && !is_proxied("http://10.1.2.3:8080/"));
        assert!(!format!("{proxy:?}").contains("hunter2"));
    }

    #[test]
    fn unsupported_urls_are_rejected() {
        for url in ["", "proxy.test:3128", "socks5://proxy.test", "https://proxy.test", "http://proxy.test/a.pac"] {
            assert!(Proxy::new(url, &[]).is_err(), "{url}");
        }
    }
}
