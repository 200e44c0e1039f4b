//! Chooses between a direct connection and a tunnel through an explicitly configured HTTP proxy, and opens it.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, StatusCode, Uri, header};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use surehook_runtime::error::error_chain;
use tokio::net::TcpStream;
use tower::BoxError;
use url::Url;

use super::connect::{connect, host_and_port, permitted, race};
use super::lookup::resolve;
use crate::model::ranges::AddressRanges;
use crate::model::target::Target;
use crate::model::target::route::Origin;

/// The longest head of a response to `CONNECT`.
const HEAD_BYTES_MAX: usize = 16 * 1024;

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
        let no_proxy = no_proxy.join(",").replace("*.", ".");
        let matcher = Matcher::builder().all(url.as_str()).no(no_proxy).build_strict().map_err(|_| EXPECTED)?;
        Ok(Self(Arc::new(matcher)))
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

/// How this process reaches an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyUse {
    /// Directly, because no proxy is installed.
    NoProxy,
    /// Directly, because the host is in `no_proxy`.
    Bypassed,
    /// The proxy is given the host as it is written in the URL.
    WrittenHost,
    /// The host's name is resolved here, and the proxy is given the checked address.
    ResolvedAddress,
}

/// How this process reaches the endpoint. `None` if its settings allow no request.
pub fn proxy_use(target: &Target) -> Option<ProxyUse> {
    let origin = &target.route().ok()?.origin;
    if INSTALLED.read().is_none() {
        return Some(ProxyUse::NoProxy);
    }
    if select(&origin.uri).is_none() {
        return Some(ProxyUse::Bypassed);
    }
    let is_address = origin.uri.host()?.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    Some(if origin.allow_private || is_address { ProxyUse::WrittenHost } else { ProxyUse::ResolvedAddress })
}

/// Why there is no tunnel. It has no source, so that a failure of the proxy is never classified as the receiver's.
#[derive(Debug, thiserror::Error)]
pub(super) enum TunnelError {
    #[error("the outbound proxy {proxy} cannot be used: {reason}")]
    Unusable { proxy: Uri, reason: String },
    #[error("the outbound proxy {proxy} refused a tunnel to {authority} with HTTP {status}")]
    Refused { proxy: Uri, authority: String, status: StatusCode },
    #[error("the outbound proxy {proxy} could not reach {authority}, and responded with HTTP {status}")]
    Unreachable { proxy: Uri, authority: String, status: StatusCode },
}

impl TunnelError {
    /// The cause code, if the proxy itself is the obstacle.
    pub(super) fn code(&self) -> Option<&'static str> {
        match self {
            Self::Unusable { .. } | Self::Refused { .. } => Some("proxy"),
            Self::Unreachable { .. } => None,
        }
    }
}

/// A server behind the installed [`Proxy`], for other clients that should connect as webhooks do.
#[derive(Debug)]
pub struct ProxiedServer {
    via: Intercept,
    uri: Uri,
    ranges: Option<AddressRanges>,
}

impl ProxiedServer {
    /// Returns `None` if the server of this HTTP or HTTPS URL is reached directly.
    pub fn of(uri: Uri, allow_private: bool) -> Option<Self> {
        Some(Self { via: select(&uri)?, uri, ranges: (!allow_private).then(AddressRanges::default) })
    }

    /// Opens a tunnel, without a timeout. Fails if the address is not allowed, or the proxy is unreachable or refuses.
    pub async fn connect(&self) -> io::Result<TcpStream> {
        connect_via(&self.via, &self.uri, self.ranges.as_ref()).await.map_err(io::Error::other)
    }
}

/// Connects to an endpoint, through the proxy if there is one for it.
pub(super) async fn open(origin: Origin) -> Result<TokioIo<TcpStream>, BoxError> {
    let ranges = (!origin.allow_private).then_some(&origin.allowed_ranges);
    let stream = match select(&origin.uri) {
        None => connect(&origin.uri, ranges).await?,
        Some(via) => connect_via(&via, &origin.uri, ranges).await?,
    };
    Ok(TokioIo::new(stream))
}

async fn connect_via(via: &Intercept, uri: &Uri, ranges: Option<&AddressRanges>) -> Result<TcpStream, BoxError> {
    let (host, port) = host_and_port(uri)?;
    if ranges.is_none() {
        // With nothing to check, the proxy resolves the name, which this machine may be unable to do.
        return Ok(tunnel(via, format!("{host}:{port}")).await?);
    }
    let addresses = permitted(host, resolve(host, port).await, ranges)?;
    Ok(race(host, addresses, |address| tunnel(via, address.to_string())).await?)
}

/// Opens a tunnel to `authority`, which is `HOST:PORT`. The error wraps a [`TunnelError`].
async fn tunnel(via: &Intercept, authority: String) -> io::Result<TcpStream> {
    let proxy = via.uri().clone();
    let error = match request_tunnel(via, &authority).await {
        Ok((status, stream)) if status.is_success() => return Ok(stream),
        Ok((status, _)) if status.is_server_error() => TunnelError::Unreachable { proxy, authority, status },
        Ok((status, _)) => TunnelError::Refused { proxy, authority, status },
        Err(error) => TunnelError::Unusable { proxy, reason: error_chain(&*error) },
    };
    Err(io::Error::other(error))
}

/// Sends `CONNECT`. hyper-util has a tunnel too, but its error omits the status.
async fn request_tunnel(via: &Intercept, authority: &str) -> Result<(StatusCode, TcpStream), BoxError> {
    let mut request = Request::connect(authority).header(header::HOST, authority).body(Empty::<Bytes>::new())?;
    if let Some(credentials) = via.basic_auth() {
        request.headers_mut().insert(header::PROXY_AUTHORIZATION, credentials.clone());
    }
    // The operator chose the proxy, so its own address may be private.
    let mut stream = connect(via.uri(), None).await?;
    // In HTTP and TLS the client sends first, so hyper cannot read beyond the proxy's response.
    let (mut sender, connection) = http1::Builder::new()
        .title_case_headers(true)
        .ignore_invalid_headers_in_responses(true)
        .max_buf_size(HEAD_BYTES_MAX)
        .handshake(TokioIo::new(&mut stream))
        .await?;
    let response = sender.send_request(request);
    let drive = async move {
        // A failure of the connection also fails the response.
        let _ = connection.without_shutdown().await;
        std::future::pending::<Infallible>().await
    };
    let status = tokio::select! {
        response = response => response?.status(),
        never = drive => match never {},
    };
    Ok((status, stream))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_failed_tunnel_names_the_proxy_and_its_status() {
        for (response, words, code) in [
            ("HTTP/1.0 403 No\r\n\r\nDenied", "refused a tunnel to ci.test:443 with HTTP 403", Some("proxy")),
            ("HTTP/1.1 407 No\r\nContent-Length: 9\r\n\r\n", "407 Proxy Authentication Required", Some("proxy")),
            ("HTTP/1.1 503 No\r\n\r\n", "could not reach ci.test:443, and responded with HTTP 503", None),
            ("SSH-2.0\r\n", "cannot be used", Some("proxy")),
            ("", "cannot be used", Some("proxy")),
        ] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let proxy = Proxy::new(&format!("http://a:hunter2@{address}"), &[]).unwrap();
            let via = proxy.0.intercept(&Uri::from_static("https://ci.test/")).unwrap();
            let respond = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                stream.write_all(response.as_bytes()).await.unwrap();
            };
            let error = tokio::join!(tunnel(&via, "ci.test:443".into()), respond).0.unwrap_err();
            let text = error.to_string();
            assert!(text.contains(&format!("proxy http://{address}")) && text.contains(words), "{text}");
            assert_eq!(surehook_runtime::error::sources(&error).find_map(crate::http::connection_code), code, "{text}");
        }
    }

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
