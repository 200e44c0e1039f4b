//! Remembers for a while that a server has had too many connections.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

const REMEMBER_FOR: Duration = Duration::from_secs(60);

/// The time of the last refusal. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastRefusal(Arc<Mutex<Option<Instant>>>);

impl LastRefusal {
    pub(crate) fn record(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    pub(crate) fn is_recent(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|at| at.elapsed() < REMEMBER_FOR)
    }
}
