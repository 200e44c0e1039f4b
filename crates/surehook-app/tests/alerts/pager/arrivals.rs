//! Checks that every event reaches its receivers in time, unless the manual lets it wait.

use super::Seconds;
use super::oracle::{Affected, WAIT_MAX_S};

/// The events for which a receiver has not seen a request yet.
#[derive(Default)]
pub(super) struct Arrivals {
    expected: Vec<ExpectedEvent>,
}

#[derive(Debug)]
struct ExpectedEvent {
    affected: Affected,
    id: String,
    /// The last time at which it had a reason to wait.
    free_since: Seconds,
}

impl Arrivals {
    pub(super) fn expect(&mut self, affected: Affected, id: &str, now: Seconds) {
        self.expected.push(ExpectedEvent { affected, id: id.into(), free_since: now });
    }

    pub(super) fn record(&mut self, affected: &Affected, id: &str) {
        self.expected.retain(|event| event.affected != *affected || event.id != id);
    }

    pub(super) fn are_complete(&self) -> bool {
        self.expected.is_empty()
    }

    /// Restarts the time of the events that have a reason to wait now.
    pub(super) fn excuse(&mut self, may_wait: impl Fn(&Affected) -> bool, now: Seconds) {
        for event in self.expected.iter_mut().filter(|event| may_wait(&event.affected)) {
            event.free_since = now;
        }
    }

    pub(super) fn judge(&self, now: Seconds) -> Result<(), String> {
        match self.expected.iter().find(|event| now - event.free_since >= WAIT_MAX_S) {
            Some(event) => Err(format!("progress: no request for {event:?}")),
            None => Ok(()),
        }
    }
}
