//! The hosts of all endpoints. They respond by chance, and keep one log.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use surehook_testkit::receiver::{MockResponse, Receiver, Request};
use surehook_testkit::rng::SeededRng;

use super::profiles::Profile;

const SLOW_RESPONSE: Duration = Duration::from_millis(300);

/// A request, and the receiver's reaction.
#[derive(Clone)]
pub(super) struct Arrival {
    /// The index of the endpoint to which the host belongs.
    pub(super) endpoint: usize,
    pub(super) host: SocketAddr,
    pub(super) request: Request,
    pub(super) reaction: Reaction,
    /// The response was not sent before this time.
    pub(super) responded: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    Accepted,
    /// This makes a dead letter.
    Rejected,
    Busy,
    Reset,
}

#[derive(Default)]
pub(super) struct Receivers {
    hosts: RefCell<Vec<Receiver>>,
    log: Arc<Mutex<Vec<Arrival>>>,
    is_troubled: Arc<AtomicBool>,
}

impl Receivers {
    /// Starts a host for an endpoint.
    pub(super) async fn start_host(&self, endpoint: usize, profile: Profile, mut rng: SeededRng) -> SocketAddr {
        let is_slow = profile.is_slow || profile.gate().is_some();
        let receiver = Receiver::accepting().await;
        let host = receiver.address();
        let log = Arc::clone(&self.log);
        let is_troubled = Arc::clone(&self.is_troubled);

        receiver.set_script(move |request| {
            let is_troubled = is_troubled.load(Ordering::SeqCst);
            let reaction = if is_troubled { Reaction::draw(&mut rng, &profile) } else { Reaction::Accepted };
            let delay = if is_troubled && is_slow { SLOW_RESPONSE } else { Duration::ZERO };
            let responded = Instant::now() + delay;
            log.lock().unwrap().push(Arrival { endpoint, host, request: request.clone(), reaction, responded });
            reaction.response().after(delay)
        });
        self.hosts.borrow_mut().push(receiver);
        host
    }

    /// Without trouble, every host accepts every request at once.
    pub(super) fn set_troubled(&self, is_troubled: bool) {
        self.is_troubled.store(is_troubled, Ordering::SeqCst);
    }

    pub(super) fn arrivals(&self) -> Vec<Arrival> {
        self.log.lock().unwrap().clone()
    }

    pub(super) fn count(&self, endpoint: usize) -> usize {
        self.log.lock().unwrap().iter().filter(|arrival| arrival.endpoint == endpoint).count()
    }

    /// The webhook ids that an endpoint has accepted, oldest first.
    pub(super) fn accepted_ids(&self, endpoint: usize) -> Vec<String> {
        let log = self.log.lock().unwrap();
        let accepted = log.iter().filter(|found| found.endpoint == endpoint && found.reaction == Reaction::Accepted);
        accepted.map(|arrival| arrival.id().to_owned()).collect()
    }
}

impl Arrival {
    pub(super) fn id(&self) -> &str {
        self.request.header("x-webhook-id").unwrap_or_default()
    }
}

impl Reaction {
    /// A slow host has no transient failures, because each would end the claim of its lane. A deploy hook gets few
    /// requests, so more of them fail.
    fn draw(rng: &mut SeededRng, profile: &Profile) -> Self {
        match rng.below(if profile.gate().is_some() { 8 } else { 25 }) {
            0 => Self::Rejected,
            1 if !profile.is_slow => Self::Busy,
            2 if !profile.is_slow => Self::Reset,
            _ => Self::Accepted,
        }
    }

    fn response(self) -> MockResponse {
        match self {
            Self::Accepted => MockResponse::status(200),
            Self::Rejected => MockResponse::status(422),
            Self::Busy => MockResponse::status(503),
            Self::Reset => MockResponse::Reset,
        }
    }
}
