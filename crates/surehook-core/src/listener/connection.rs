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
use socket2::SockRef;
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
/// The most bytes that wait at each stage of a response: in one frame, and unsent in the kernel. A write then blocks only
/// until the client has read about this much, so that deadlines can distinguish a slow client from a stalled one.
const UNSENT_BYTES_MAX: u32 = 64 * 1024;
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
        // By default, a write blocks until a third of the send buffer has drained, which can be megabytes.
        let _ = SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
        let serving = async {
            let ended = self.negotiate(&mut stream, tls).await;
            self.closing.run_until_cancelled(timeout(LINGER_TIMEOUT, linger(stream))).await;
            ended
        };
        let ended = tokio::select! {
            biased;
            ended = serving => ended,
            is_responding = self.activity.evicted() => {
                if is_responding {
                    tracing::warn!(client = %self.peer.0, "aborted an unread response at the connection limit");
                }
                Err(io::Error::other("it was idle at the connection limit"))
            }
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
    response.map(|body| Sending { body, unsent: Bytes::new(), in_flight })
}

/// A response body that owns its request's guard. hyper asks for the next frame only when the client has made room.
struct Sending {
    body: Body,
    /// The rest of a large frame.
    unsent: Bytes,
    in_flight: InFlight,
}

impl HttpBody for Sending {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.unsent.is_empty() {
            match Pin::new(&mut self.body).poll_frame(context) {
                Poll::Ready(Some(Ok(frame))) if frame.is_data() => self.unsent = frame.into_data().unwrap_or_default(),
                other => {
                    self.in_flight.set_unread(other.is_ready());
                    return other;
                }
            }
        }
        self.in_flight.set_unread(true);
        let length = self.unsent.len().min(UNSENT_BYTES_MAX as usize);
        Poll::Ready(Some(Ok(Frame::data(self.unsent.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.body.size_hint().exact() {
            Some(length) => SizeHint::with_exact(length + self.unsent.len() as u64),
            None => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::routing::get;
    use futures_util::{StreamExt as _, stream};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    const KIB: usize = 1024;

    #[tokio::test]
    async fn a_response_stays_close_to_what_its_client_has_read() {
        static PRODUCED: AtomicUsize = AtomicUsize::new(0);
        let endless = stream::repeat_with(|| {
            PRODUCED.fetch_add(16 * KIB, Ordering::SeqCst);
            Ok::<_, Infallible>(vec![0_u8; 16 * KIB])
        });
        let router = Router::new().route("/", get(move || async move { Body::from_stream(endless) }));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(64 * 1024).unwrap();
        let mut client = socket.connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        let reading = async {
            for read_kib in 1..=4096 {
                client.read_exact(&mut [0; KIB]).await.unwrap();
                tokio::task::yield_now().await;
                let ahead_kib = (PRODUCED.load(Ordering::SeqCst) / KIB).saturating_sub(read_kib);
                assert!(ahead_kib < 512, "the response is {ahead_kib} KiB ahead of its client");
            }
        };
        let serving = crate::listener::serve(listener, router, CancellationToken::new(), Duration::ZERO);
        tokio::select! {
            () = reading => {}
            () = serving => panic!("the listener has stopped"),
        }
    }

    #[tokio::test]
    async fn a_large_frame_is_sent_in_pieces() {
        let text = "abc".repeat(50 * KIB);
        let response = hold_until_sent(Response::new(text.clone().into()), Activity::new().begin_request());
        assert_eq!(response.body().size_hint().exact(), Some(150 * 1024));
        let pieces: Vec<_> = Body::new(response.into_body()).into_data_stream().map(Result::unwrap).collect().await;
        assert_eq!(Vec::from_iter(pieces.iter().map(Bytes::len)), [64 * KIB, 64 * KIB, 22 * KIB]);
        assert_eq!(pieces.concat(), text.as_bytes());
    }
}
