//! Carries Git's HTTP connections through the outbound proxy.
//!
//! Git itself would give the proxy a host name, which could then resolve to a private address. It therefore connects to
//! a loopback SOCKS4a port that leads only to the remote. It still verifies TLS, and never has the proxy's credentials.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use subtle::ConstantTimeEq as _;
use surehook_core::model::forges::remote::{RemoteSettings, Transport};
use surehook_outbox::http::ProxiedServer;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use uuid::Uuid;

const CONNECTIONS_MAX: usize = 16;
const REQUEST_BYTES_MAX: u64 = 512;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const GRANTED: [u8; 8] = [0, 0x5a, 0, 0, 0, 0, 0, 0];

pub(super) struct Relay {
    server: ProxiedServer,
    listener: TcpListener,
    address: SocketAddr,
    /// Random, so that other local accounts cannot use the port.
    user: String,
}

impl Relay {
    /// Returns `None` if the remote is reached directly.
    pub(super) async fn bind(settings: &RemoteSettings) -> io::Result<Option<Self>> {
        if !matches!(settings.url.transport(), Transport::Http | Transport::Https) {
            return Ok(None);
        }
        let uri = settings.url.as_str().parse::<http::Uri>().map_err(io::Error::other)?;
        let Some(server) = ProxiedServer::of(uri, settings.allow_private) else { return Ok(None) };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        Ok(Some(Self { server, address: listener.local_addr()?, listener, user: Uuid::new_v4().to_string() }))
    }

    /// The value for `http.proxy`. Without a password, Git would prompt for one.
    pub(super) fn url(&self) -> String {
        format!("socks4a://{}:unused@{}", self.user, self.address)
    }

    /// Serves connections until it is dropped, or until a tunnel cannot be opened.
    pub(super) async fn serve(&self) -> io::Result<()> {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                    connections.push(self.forward(accepted?.0));
                }
                Some(finished) = connections.next() => finished?,
            }
        }
    }

    async fn forward(&self, mut client: TcpStream) -> io::Result<()> {
        if !matches!(timeout(REQUEST_TIMEOUT, self.authenticate(&mut client)).await, Ok(Ok(true))) {
            return Ok(());
        }
        let mut tunnel = self.server.connect().await?;
        // Git reports a connection that breaks from here on.
        if client.write_all(&GRANTED).await.is_ok() {
            let _ = copy_bidirectional(&mut client, &mut tunnel).await;
        }
        Ok(())
    }

    /// Reads a request and checks its user. Its destination is ignored.
    async fn authenticate(&self, client: &mut TcpStream) -> io::Result<bool> {
        let mut request = BufReader::new(client.take(REQUEST_BYTES_MAX));
        let mut header = [0; 8];
        let mut user = Vec::new();
        request.read_exact(&mut header).await?;
        request.read_until(0, &mut user).await?;
        // The address 0.0.0.x means that a host name follows.
        if matches!(header, [.., 0, 0, 0, 1..=255]) {
            request.read_until(0, &mut Vec::new()).await?;
        }
        Ok(user.strip_suffix(b"\0").is_some_and(|user| user.ct_eq(self.user.as_bytes()).into()))
    }
}
