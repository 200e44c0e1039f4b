//! An HTTP/1.1 server on 127.0.0.1 that records requests exactly and responds from a script. It uses plain TCP, because
//! a server library would normalize requests and could not send broken responses.

mod request;
mod response;

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::watch,
    task::JoinSet,
};

pub use request::Request;
pub use response::MockResponse;

use crate::{DEADLINE, server_thread::ServerThread};
use response::Connection;

/// Reads one request, for servers other than [`Receiver`]. Returns `None` if the connection closes first.
pub async fn read_request(stream: &mut TcpStream, unread: &mut BytesMut) -> std::io::Result<Option<Request>> {
    request::read(stream, unread, 0).await
}

/// Reserves a port that refuses connections until [`Receiver::start_at`] uses it. Keep the socket: once it is dropped,
/// the port can be assigned to another test's server.
pub fn reserve_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).expect("SO_REUSEADDR");
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
    let address = socket.local_addr().expect("the reserved address");
    (socket, address)
}

type Script = Box<dyn FnMut(&Request) -> MockResponse + Send>;

/// A receiver that runs on its own thread. Dropping it closes the port and every connection.
#[derive(Debug)]
pub struct Receiver {
    address: SocketAddr,
    shared: Arc<Shared>,
    _thread: ServerThread,
}

struct Shared {
    script: Mutex<Script>,
    requests: Mutex<Vec<Request>>,
    count: watch::Sender<usize>,
    connections: AtomicUsize,
    in_flight: AtomicUsize,
    in_flight_max: AtomicUsize,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Shared").field("requests", &*self.count.borrow()).finish_non_exhaustive()
    }
}

impl Receiver {
    /// Starts on a free port. `script` chooses each response, in order of arrival.
    pub async fn start(script: impl FnMut(&Request) -> MockResponse + Send + 'static) -> Self {
        Self::start_at(SocketAddr::from(([127, 0, 0, 1], 0)), script).await
    }

    /// Starts at a given address, for example one from [`reserve_port`].
    pub async fn start_at(address: SocketAddr, script: impl FnMut(&Request) -> MockResponse + Send + 'static) -> Self {
        let listener = TcpListener::bind(address).await.expect("the receiver's port");
        let address = listener.local_addr().expect("the receiver's address");
        let shared = Arc::new(Shared {
            script: Mutex::new(Box::new(script)),
            requests: Mutex::default(),
            count: watch::Sender::new(0),
            connections: AtomicUsize::new(0),
            in_flight: AtomicUsize::new(0),
            in_flight_max: AtomicUsize::new(0),
        });
        let served = Arc::clone(&shared);
        let thread = ServerThread::start("receiver", listener, async move |listener| accept(listener, served).await);
        Self { address, shared, _thread: thread.expect("the receiver's thread") }
    }

    /// Starts with one response per request, and uses `after` once they run out.
    pub async fn with_responses(responses: impl IntoIterator<Item = MockResponse>, after: MockResponse) -> Self {
        let mut responses: VecDeque<MockResponse> = responses.into_iter().collect();
        Self::start(move |_| responses.pop_front().unwrap_or_else(|| after.clone())).await
    }

    /// Starts with 200 for everything.
    pub async fn accepting() -> Self {
        Self::start(|_| MockResponse::status(200)).await
    }

    /// Replaces the script.
    pub fn set_script(&self, script: impl FnMut(&Request) -> MockResponse + Send + 'static) {
        *self.shared.script.lock() = Box::new(script);
    }

    /// Uses this response for all further requests.
    pub fn respond_to_all(&self, response: MockResponse) {
        self.set_script(move |_| response.clone());
    }

    /// The listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Its URL with this path (which begins with a slash).
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Returns the requests so far, in order of arrival.
    pub fn requests(&self) -> Vec<Request> {
        self.shared.requests.lock().clone()
    }

    /// Waits for `count` complete requests and returns all so far. Panics after [`DEADLINE`].
    pub async fn wait_for(&self, count: usize) -> Vec<Request> {
        let mut arrived = self.shared.count.subscribe();
        let waited = tokio::time::timeout(DEADLINE, arrived.wait_for(|arrived| *arrived >= count)).await;
        if waited.is_err() {
            panic!("{} of {count} requests arrived within {DEADLINE:?}", self.requests().len());
        }
        self.requests()
    }

    /// The number of connections accepted.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::SeqCst)
    }

    /// The peak number of concurrent requests.
    pub fn in_flight_max(&self) -> usize {
        self.shared.in_flight_max.load(Ordering::SeqCst)
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        let id = shared.connections.fetch_add(1, Ordering::SeqCst);
        connections.spawn(serve(stream, id, Arc::clone(&shared)));
        while connections.try_join_next().is_some() {}
    }
}

async fn serve(stream: TcpStream, id: usize, shared: Arc<Shared>) {
    // Unbuffered, so that a partial response arrives as written.
    let _ = stream.set_nodelay(true);
    let mut connection = Connection::new(stream);
    while let Ok(Some(request)) = request::read(&mut connection.stream, &mut connection.unread, id).await {
        let _in_flight = InFlight::enter(&shared);
        let is_last = request.header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close"));
        let response = (shared.script.lock())(&request);
        shared.requests.lock().push(request);
        shared.count.send_modify(|count| *count += 1);
        if response.perform(&mut connection).await.is_err() || !connection.open || is_last {
            return;
        }
    }
}

struct InFlight<'a>(&'a Shared);

impl<'a> InFlight<'a> {
    fn enter(shared: &'a Shared) -> Self {
        let now = shared.in_flight.fetch_add(1, Ordering::SeqCst) + 1;
        shared.in_flight_max.fetch_max(now, Ordering::SeqCst);
        Self(shared)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::SeqCst);
    }
}

fn now() -> Instant {
    Instant::now()
}
