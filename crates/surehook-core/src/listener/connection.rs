//! Serves one connection: the TLS handshake, then its requests.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use http::{Request, Response};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustix::net::sockopt::set_tcp_user_timeout;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::activity::{Activity, InFlight};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the usual client idle timeout of 90 s, so that the client closes first.
const HEAD_TIMEOUT: Duration = Duration::from_secs(100);
/// How long sent data may stay unacknowledged.
const WRITE_TIMEOUT_MS: u32 = 300_000;
/// Enough for large cookies and Kerberos tickets. It is also the size of a connection's buffers.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// How long input is discarded after the last response, in total and without any arriving.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
const LINGER_IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const LINGER_BUFFER_BYTES: usize = 16 * 1024;

/// The address at the other end of the connection. Every request has it as an extension.
#[derive(Clone, Copy)]
pub struct Peer(pub IpAddr);

pub(super) struct Connection {
    pub(super) peer: Peer,
    pub(super) activity: Arc<Activity>,
    pub(super) router: Router,
    pub(super) closing: CancellationToken,
}

impl Connection {
    pub(super) async fn serve(self, mut stream: TcpStream, tls: Option<TlsAcceptor>) {
        // Small responses must not wait for earlier acknowledgements.
        let _ = stream.set_nodelay(true);
        // Disconnects a client that stops reading.
        let _ = set_tcp_user_timeout(&stream, WRITE_TIMEOUT_MS);
        let serving = async {
            let ended = self.negotiate(&mut stream, tls).await;
            self.closing.run_until_cancelled(timeout(LINGER_TIMEOUT, linger(stream))).await;
            ended
        };
        let ended = tokio::select! {
            biased;
            ended = serving => ended,
            () = self.activity.evicted() => Err(io::Error::other("it was idle at the connection limit")),
        };
        if let Err(error) = ended {
            tracing::debug!(client = %self.peer.0, %error, "a connection ended early");
        }
    }

    async fn negotiate(&self, stream: &mut TcpStream, tls: Option<TlsAcceptor>) -> io::Result<()> {
        let Some(tls) = tls else { return self.serve_requests(stream).await };
        let handshake = timeout(HANDSHAKE_TIMEOUT, tls.accept(stream));
        let Some(stream) = self.closing.run_until_cancelled(handshake).await else { return Ok(()) };
        self.serve_requests(stream??).await
    }

    async fn serve_requests(&self, stream: impl AsyncRead + AsyncWrite + Send + Unpin) -> io::Result<()> {
        let peer = self.peer;
        let activity = Arc::clone(&self.activity);
        let router = TowerToHyperService::new(self.router.clone());
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(peer);
            let in_flight = activity.begin_request();
            let response = router.call(request);
            async move { Ok::<_, Infallible>(hold_until_sent(response.await?, in_flight)) }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_header_size(HEAD_BYTES_MAX)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = self.closing.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        ended.map_err(io::Error::other)
    }
}

/// Discards the rest of a refused request. Closing with unread input resets the connection, and a client that reads
/// only after it has sent everything would never see the response.
async fn linger(mut stream: TcpStream) {
    let _ = stream.shutdown().await;
    let mut discarded = vec![0; LINGER_BUFFER_BYTES];
    while let Ok(Ok(1..)) = timeout(LINGER_IDLE_TIMEOUT, stream.read(&mut discarded)).await {}
}

fn hold_until_sent(response: Response<Body>, in_flight: InFlight) -> Response<Sending> {
    in_flight.set_unread(true);
    response.map(|body| Sending { body, in_flight })
}

/// A response body that owns its request's guard. hyper asks for the next frame only when the client has made room.
struct Sending {
    body: Body,
    in_flight: InFlight,
}

impl HttpBody for Sending {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        self.in_flight.set_unread(frame.is_ready());
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
