//! A gateway in front of the receiver that counts requests and can inject HTTP failures. It closes each connection
//! after one request, because the fault proxy chooses faults per connection.
#![expect(clippy::disallowed_methods, reason = "the tasks started here end with the gate")]

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use surehook_testkit::receiver::{Request, read_request};
use surehook_testkit::rng::SeededRng;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

/// The delay between the bytes of a slow response.
const DRIP: Duration = Duration::from_millis(50);

/// Request counts.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Passed {
    /// All requests.
    pub requests: usize,
    /// Requests with an id that was seen before.
    pub repeated: usize,
    /// Requests that the receiver reported as duplicates, with 409.
    pub suppressed: usize,
}

/// A running gate. Closed when dropped.
#[derive(Debug)]
pub struct Gate {
    address: SocketAddr,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    upstream: String,
    fails: bool,
    drops: bool,
    dropped: HashSet<String>,
    rng: SeededRng,
    passed: Passed,
    seen: HashSet<String>,
    statuses: HashMap<u16, usize>,
}

/// The handling of one request.
#[derive(Clone, Copy, Debug)]
enum Fate {
    Pass,
    /// The gateway responds without forwarding.
    Status(&'static str),
    Garbage,
    Close,
    /// The receiver's response is dropped.
    LoseResponse,
    /// The response is sent a byte at a time.
    Drip,
}

impl Gate {
    /// Opens on a free port; the receiver is set later.
    pub async fn open(rng: SeededRng) -> std::io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let state = State {
            upstream: String::new(),
            fails: false,
            drops: false,
            dropped: HashSet::new(),
            rng,
            passed: Passed::default(),
            seen: HashSet::new(),
            statuses: HashMap::new(),
        };
        let shared = Arc::new(Shared { state: Mutex::new(state) });
        let task = tokio::spawn(accept(listener, Arc::clone(&shared)));
        Ok(Self { address, shared, task })
    }

    /// The listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the receiver's address.
    pub fn lead_to(&self, upstream: &str) {
        upstream.clone_into(&mut self.shared.state().upstream);
    }

    /// Whether half of all requests fail from now on.
    pub fn fail(&self, fails: bool) {
        self.shared.state().fails = fails;
    }

    /// From now on, responds to some deliveries and their repeats with 200, and does not forward them.
    pub(crate) fn start_dropping(&self) {
        self.shared.state().drops = true;
    }

    /// The ids of those deliveries.
    pub(crate) fn dropped(&self) -> HashSet<String> {
        self.shared.state().dropped.clone()
    }

    /// The counts so far.
    pub fn passed(&self) -> Passed {
        self.shared.state().passed
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Counts a request, and returns its handling and the receiver's address.
    fn admit(&self, request: &Request) -> (Fate, String) {
        let mut state = self.state();
        state.passed.requests += 1;
        let id = request.header("x-webhook-id").unwrap_or_default().to_owned();
        if !state.seen.insert(id.clone()) {
            state.passed.repeated += 1;
        } else if state.drops && state.rng.one_in(crate::drops::ONE_IN) {
            state.dropped.insert(id.clone());
        }
        let fate = match state.rng.below(20) {
            _ if state.dropped.contains(&id) => Fate::Status("200 OK"),
            _ if !state.fails => Fate::Pass,
            0 => Fate::Status("503 Service Unavailable"),
            1 => Fate::Status("502 Bad Gateway"),
            2 => Fate::Status("500 Internal Server Error"),
            3 => Fate::Status("429 Too Many Requests"),
            4 => Fate::Garbage,
            5 => Fate::Close,
            6 | 7 => Fate::LoseResponse,
            8 | 9 => Fate::Drip,
            _ => Fate::Pass,
        };
        (fate, state.upstream.clone())
    }

    fn answered(&self, status: u16) {
        let mut state = self.state();
        *state.statuses.entry(status).or_default() += 1;
        if status == 409 {
            state.passed.suppressed += 1;
        }
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let mut open = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                // Out of files: the next one may be luckier.
                let Ok((client, _)) = accepted else { continue };
                let shared = Arc::clone(&shared);
                // A broken connection is the sender's to notice.
                open.spawn(async move { drop(serve(client, &shared).await) });
            }
            Some(_) = open.join_next() => {}
        }
    }
}

async fn serve(mut client: TcpStream, shared: &Shared) -> std::io::Result<()> {
    let mut unread = BytesMut::new();
    let Some(request) = read_request(&mut client, &mut unread).await? else { return Ok(()) };
    let (fate, upstream) = shared.admit(&request);
    match fate {
        Fate::Close => return Ok(()),
        Fate::Garbage => return client.write_all(b"\x16\x03\x01 this is not HTTP\r\n\r\n").await,
        Fate::Status(status) => {
            let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            return client.write_all(response.as_bytes()).await;
        }
        Fate::Pass | Fate::LoseResponse | Fate::Drip => {}
    }
    let mut receiver = TcpStream::connect(upstream).await?;
    receiver.write_all(&written(&request)).await?;
    // The receiver closes the connection after its response.
    let mut response = Vec::new();
    receiver.read_to_end(&mut response).await?;
    let status = std::str::from_utf8(response.get(9..12).unwrap_or_default()).ok().and_then(|text| text.parse().ok());
    shared.answered(status.unwrap_or_default());
    match fate {
        Fate::LoseResponse => Ok(()),
        Fate::Drip => {
            for byte in &response {
                client.write_all(std::slice::from_ref(byte)).await?;
                tokio::time::sleep(DRIP).await;
            }
            Ok(())
        }
        _ => client.write_all(&response).await,
    }
}

/// Serializes the request with `Connection: close`.
fn written(request: &Request) -> Vec<u8> {
    let mut bytes = format!("{} {} HTTP/1.1\r\n", request.method, request.path).into_bytes();
    for (name, value) in &request.headers {
        let hop = [&b"connection"[..], b"transfer-encoding", b"content-length"];
        if !hop.iter().any(|hop| name.eq_ignore_ascii_case(hop)) {
            bytes.extend_from_slice(name);
            bytes.extend_from_slice(b": ");
            bytes.extend_from_slice(value);
            bytes.extend_from_slice(b"\r\n");
        }
    }
    bytes.extend(format!("Content-Length: {}\r\nConnection: close\r\n\r\n", request.body.len()).bytes());
    bytes.extend_from_slice(&request.body);
    bytes
}
