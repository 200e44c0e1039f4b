//! Tracks which connections are idle or not reading, so that a full listener can close one.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A client always gets this long to send its request.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// A response that its client has not read for this long may be aborted, if no connection is idle.
const UNREAD_MIN: Duration = Duration::from_secs(5);

/// The state of one connection. It is idle unless it has sent a whole request head and awaits or reads the response.
pub(super) struct Activity {
    state: Mutex<State>,
    eviction: Notify,
}

struct State {
    requests: usize,
    idle_since: Instant,
    unread_since: Option<Instant>,
}

/// Keeps a connection from being evicted until it is dropped.
pub(super) struct InFlight(Arc<Activity>);

pub(super) fn evict_longest_idle(activities: &[Weak<Activity>]) {
    let open = activities.iter().filter_map(Weak::upgrade);
    let idle = open.filter_map(|activity| Some((activity.evictable_since()?, activity)));
    if let Some((_, activity)) = idle.min_by_key(|(since, _)| *since) {
        activity.eviction.notify_one();
    }
}

impl Activity {
    pub(super) fn new() -> Arc<Self> {
        let state = State { requests: 0, idle_since: Instant::now(), unread_since: None };
        Arc::new(Self { state: Mutex::new(state), eviction: Notify::new() })
    }

    pub(super) fn begin_request(self: &Arc<Self>) -> InFlight {
        self.state.lock().requests += 1;
        InFlight(Arc::clone(self))
    }

    /// Completes when the connection must close, and returns whether that loses a response.
    pub(super) async fn evicted(&self) -> bool {
        loop {
            self.eviction.notified().await;
            // A request may have arrived since the connection was chosen.
            if let Some((is_responding, _)) = self.evictable_since() {
                return is_responding;
            }
        }
    }

    /// Whether a response would be lost, and since when the connection has been inactive. The least value goes first.
    fn evictable_since(&self) -> Option<(bool, Instant)> {
        let state = self.state.lock();
        match state.requests {
            0 => (state.idle_since.elapsed() >= IDLE_MIN).then_some((false, state.idle_since)),
            _ => state.unread_since.filter(|since| since.elapsed() >= UNREAD_MIN).map(|since| (true, since)),
        }
    }
}

impl InFlight {
    /// Records whether the response now waits for the client to read, or for the server to produce more.
    pub(super) fn set_unread(&self, is_unread: bool) {
        self.0.state.lock().unread_since = is_unread.then(Instant::now);
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        *state = State { requests: state.requests - 1, idle_since: Instant::now(), unread_since: None };
    }
}
