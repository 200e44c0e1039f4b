//! Estimates database time from its last reading and the monotonic clock. Never reads the wall clock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use parking_lot::RwLock;

/// An estimate of the database's clock. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct DatabaseClock {
    last_reading: Arc<RwLock<Option<(Timestamp, Instant)>>>,
}

impl DatabaseClock {
    /// Records a fresh reading of the database's clock.
    pub fn set(&self, database_time: Timestamp) {
        *self.last_reading.write() = Some((database_time, Instant::now()));
    }

    /// The current database time, or the Unix epoch before the first reading.
    pub fn now(&self) -> Timestamp {
        self.at(Instant::now())
    }

    /// Database time at an instant of this process.
    pub fn at(&self, instant: Instant) -> Timestamp {
        match *self.last_reading.read() {
            Some((time, seen)) => {
                let shift = match instant.checked_duration_since(seen) {
                    Some(ahead) => time.checked_add(ahead),
                    None => time.checked_sub(seen.duration_since(instant)),
                };
                shift.unwrap_or(time)
            }
            None => Timestamp::UNIX_EPOCH,
        }
    }
}

/// Milliseconds of a duration, for an `integer` column.
pub(crate) fn milliseconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
