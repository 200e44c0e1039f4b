//! The limiter: tracks each endpoint's active lanes, [`Concurrency`] and request rate within this worker.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use uuid::Uuid;

use super::window::{Circuit, Heard, Window};
use crate::model::retry::QUICK_RETRIES;
use crate::model::target::Target;
use crate::store::windows::WindowState;

/// The limits of an endpoint are reset after it has been idle for this long.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// Timers fire up to this late. Without compensation, a single lane could not reach a high rate limit.
const CATCHES_UP: Duration = Duration::from_millis(2);

/// An endpoint counts as healthy for this long after a success.
const HEALTHY_FOR: Duration = Duration::from_secs(10);

/// Counts lanes, because each active lane makes one request at a time.
#[derive(Debug)]
pub(super) struct Gate {
    start: usize,
    doors: Mutex<HashMap<Uuid, Door>>,
    room: Notify,
}

#[derive(Debug)]
struct Door {
    window: Window,
    in_hand: usize,
    /// The upper bound of the concurrency limit.
    max: usize,
    /// More lanes are due than were claimed.
    crowded: bool,
    /// When the rate limit allows the next request.
    next_send: Instant,
    used_at: Instant,
    succeeded_at: Option<Instant>,
    /// The state last written to the database.
    written: Option<WindowState>,
}

impl Gate {
    pub(super) fn new(start: usize) -> Self {
        Self { start, doors: Mutex::default(), room: Notify::new() }
    }

    /// How many more lanes of an endpoint may be claimed now.
    pub(super) fn free(&self, target: &Target) -> usize {
        let now = Instant::now();
        let mut doors = self.doors();
        let door = door(&mut doors, self.start, target.endpoint_id, now);
        // More lanes than this would only wait for the rate limit.
        let pace =
            door.rate_max_per_s(target, now).map_or(usize::MAX, |rate| usize::try_from(rate).unwrap_or(usize::MAX));
        door.max = target.in_flight_max.min(pace);
        door.window.free(door.in_hand, door.max, now)
    }

    /// Like [`Gate::free`], but allows one lane over the limit, because a backlog takes every free slot at once. That lane must
    /// not send while [`Gate::is_over`].
    pub(super) fn free_for_starved(&self, target: &Target) -> usize {
        let free = self.free(target);
        let is_at_limit =
            |door: &Door| door.window.circuit() == Circuit::Closed && door.in_hand == door.window.limit(door.max);
        free.max(usize::from(self.doors().get(&target.endpoint_id).is_some_and(is_at_limit)))
    }

    /// Whether a lane can start immediately without overtaking one that is waiting.
    pub(super) fn is_wide_open(&self, target: &Target) -> bool {
        self.free(target) > 0
            && self
                .doors()
                .get(&target.endpoint_id)
                .is_some_and(|door| !door.crowded && door.window.circuit() == Circuit::Closed)
    }

    /// Records whether an endpoint has more due lanes than capacity.
    pub(super) fn crowded(&self, endpoint_id: Uuid, crowded: bool) {
        if let Some(door) = self.doors().get_mut(&endpoint_id) {
            door.crowded = crowded;
        }
    }

    /// Whether lanes of an endpoint are waiting for capacity.
    pub(super) fn is_crowded(&self, endpoint_id: Uuid) -> bool {
        self.doors().get(&endpoint_id).is_some_and(|door| door.crowded)
    }

    /// Whether an endpoint has no active lane.
    pub(super) fn has_none_in_hand(&self, endpoint_id: Uuid) -> bool {
        self.doors().get(&endpoint_id).is_none_or(|door| door.in_hand == 0)
    }

    /// Counts a lane as active.
    pub(super) fn enter(&self, endpoint_id: Uuid) {
        let now = Instant::now();
        let mut doors = self.doors();
        let door = door(&mut doors, self.start, endpoint_id, now);
        door.in_hand += 1;
        door.used_at = now;
    }

    /// The endpoints that recently had active lanes or new work, most recent first.
    pub(super) fn used_within(&self, time: Duration) -> Vec<Uuid> {
        let now = Instant::now();
        let mut used: Vec<(Instant, Uuid)> = self
            .doors()
            .iter()
            .filter(|(_, door)| now.duration_since(door.used_at) < time)
            .map(|(endpoint_id, door)| (door.used_at, *endpoint_id))
            .collect();
        used.sort_unstable_by(|a, b| b.cmp(a));
        used.into_iter().map(|(_, endpoint_id)| endpoint_id).collect()
    }

    /// The number of active lanes across all endpoints.
    pub(super) fn in_hand(&self) -> usize {
        self.doors().values().map(|door| door.in_hand).sum()
    }

    /// Counts a lane as finished.
    pub(super) fn leave(&self, endpoint_id: Uuid) {
        let crowded = {
            let mut doors = self.doors();
            let Some(door) = doors.get_mut(&endpoint_id) else { return };
            door.in_hand = door.in_hand.saturating_sub(1);
            door.used_at = Instant::now();
            door.crowded
        };
        if crowded {
            self.room.notify_one();
        }
    }

    /// Whether the active lanes exceed the current limit. If so, the caller releases its lane.
    pub(super) fn is_over(&self, target: &Target) -> bool {
        self.doors()
            .get(&target.endpoint_id)
            .is_some_and(|door| door.window.circuit() == Circuit::Closed && door.in_hand > door.window.limit(door.max))
    }

    /// Whether a delivery succeeded shortly before `at`, with few failures since. The failures of all lanes count, so an
    /// endpoint that goes down gets a few quick retries in total rather than a few per lane.
    pub(super) fn was_healthy(&self, endpoint_id: Uuid, at: Instant) -> bool {
        self.doors().get(&endpoint_id).is_some_and(|door| {
            door.window.silences_in_a_row() < QUICK_RETRIES
                && door.succeeded_at.is_some_and(|success| at.saturating_duration_since(success) < HEALTHY_FOR)
        })
    }

    /// Adapts the limit to the result of a request. Returns the circuit's transition, if any.
    pub(super) fn heard(&self, target: &Target, heard: Heard) -> Option<CircuitChange> {
        let now = Instant::now();
        let (grown, change) = {
            let mut doors = self.doors();
            let door = door(&mut doors, self.start, target.endpoint_id, now);
            let (before, limit) = (door.window.circuit(), door.window.limit(target.in_flight_max));
            door.window.heard(heard, door.in_hand, now);
            if matches!(heard, Heard::Success(_)) {
                door.succeeded_at = Some(now);
            }
            let change = match (before, door.window.circuit()) {
                (Circuit::Closed, Circuit::Open { .. }) => Some(CircuitChange::Opened),
                (Circuit::Open { since, .. }, Circuit::Closed) => {
                    Some(CircuitChange::Closed(now.duration_since(since)))
                }
                _ => None,
            };
            (door.crowded && door.window.limit(target.in_flight_max) > limit, change)
        };
        if grown || change.is_some() {
            self.room.notify_one();
        }
        change
    }

    /// Reserves the next send time under the rate limit. Returns `None` if the request need not wait.
    pub(super) fn pace(&self, target: &Target) -> Option<Instant> {
        let now = Instant::now();
        let mut doors = self.doors();
        let door = door(&mut doors, self.start, target.endpoint_id, now);
        let every = Duration::from_secs(1).checked_div(door.rate_max_per_s(target, now)?)?;
        let at = door.next_send.max(now.checked_sub(CATCHES_UP).unwrap_or(now));
        door.next_send = at + every;
        (at > now).then_some(at)
    }

    /// Resolves when capacity becomes available for waiting lanes.
    pub(super) fn room(&self) -> Notified<'_> {
        self.room.notified()
    }

    /// Evicts idle endpoints. Returns the states that changed since the last write, and the evicted endpoints.
    pub(super) fn changed(&self) -> (Vec<WindowState>, Vec<Uuid>) {
        let now = Instant::now();
        let mut doors = self.doors();
        let mut forgotten = Vec::new();
        doors.retain(|endpoint_id, door| {
            let idle = door.in_hand == 0 && now.duration_since(door.used_at) > FORGET_AFTER;
            if idle && door.window.circuit() == Circuit::Closed {
                forgotten.push(*endpoint_id);
                return false;
            }
            true
        });
        let changed = doors
            .iter()
            .map(|(endpoint_id, door)| (state(*endpoint_id, door, now), &door.written))
            .filter(|(state, written)| written.as_ref().is_none_or(|written| !written.looks_like(state)))
            .map(|(state, _)| state)
            .collect();
        (changed, forgotten)
    }

    /// Records that these states were written to the database.
    pub(super) fn written(&self, states: Vec<WindowState>) {
        let mut doors = self.doors();
        for state in states {
            if let Some(door) = doors.get_mut(&state.endpoint_id) {
                door.written = Some(state);
            }
        }
    }

    fn doors(&self) -> MutexGuard<'_, HashMap<Uuid, Door>> {
        self.doors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Door {
    /// The lower of the configured rate limit and the slow-start limit.
    fn rate_max_per_s(&self, target: &Target, now: Instant) -> Option<u32> {
        [target.rate_max_per_s, self.window.rate_max_per_s(now)].into_iter().flatten().min()
    }
}

/// A transition of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CircuitChange {
    /// Only probes are sent from now on.
    Opened,
    /// It was open for this long.
    Closed(Duration),
}

fn door(doors: &mut HashMap<Uuid, Door>, start: usize, endpoint_id: Uuid, now: Instant) -> &mut Door {
    doors.entry(endpoint_id).or_insert_with(|| Door {
        window: Window::new(start, now),
        in_hand: 0,
        max: usize::MAX,
        crowded: false,
        next_send: now,
        used_at: now,
        succeeded_at: None,
        written: None,
    })
}

fn state(endpoint_id: Uuid, door: &Door, now: Instant) -> WindowState {
    let (open_for, probe_in) = match door.window.circuit() {
        Circuit::Closed => (None, None),
        Circuit::Open { since, probe_at, .. } => {
            (Some(now.duration_since(since)), Some(probe_at.saturating_duration_since(now)))
        }
    };
    WindowState {
        endpoint_id,
        in_flight: door.in_hand,
        in_flight_limit: door.window.limit(door.max),
        silences_in_a_row: door.window.silences_in_a_row(),
        open_for,
        probe_in,
    }
}
