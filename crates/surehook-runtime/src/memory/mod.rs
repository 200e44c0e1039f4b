//! The process's memory budget for large bodies. Reserve a body's size, times its copies, before loading it.
//! The requests of the API and the dashboard have their own rule, in [`super::admission`].
//!
//! The budget is divided into shares, because the holders wait for different parties. A receiver that hangs must not
//! make the server refuse a forge's webhook, and a client that stops reading must not delay a delivery.
//!
//! Never wait for a share while holding a part of it, or a database connection that its holders may still need.

pub(crate) mod limit;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use self::limit::{open_files_max, process_bytes_max};

pub(crate) const MIB: usize = 1024 * 1024;
/// The largest body that is delivered from [`Share::SmallDeliveries`]: a rendered template.
const SMALL_DELIVERY_BYTES_MAX: usize = 2 * MIB;
/// The settings of an endpoint are large beyond this size. The statement that polls for work has the same number.
pub const SMALL_SETTINGS_BYTES_MAX: usize = 16 * 1024;
/// Large settings may take this fraction of the process's memory. Sending makes about six copies of them.
const SETTINGS_FRACTION: usize = 64;
/// The process's memory for each of [`connections_max`]. A connection with TLS and its response take up to a tenth of this.
const BYTES_PER_CONNECTION: usize = MIB;
/// Lanes, their reserve and idle connections may each take this fraction of the process's open files.
const FILES_FRACTION: usize = 4;
/// The process's memory for each listing of a forge, which can take more than a third of this.
const BYTES_PER_LISTING: usize = 128 * MIB;
/// How long a request waits for its turn.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);

// The largest body is a forge's webhook of 25 MiB.
static HOOKS: Pool = Pool::new(76 * MIB);
static SMALL_DELIVERIES: Pool = Pool::new(40 * MIB);
static LARGE_DELIVERIES: Pool = Pool::new(76 * MIB);
static FORGES: Pool = Pool::new(64 * MIB);
static ROUTING: Pool = Pool::new(52 * MIB);

/// A part of the budget. Each serves its reservations in the order of their arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// The webhooks of forges, from their upload until they are committed.
    Hooks,
    /// The bodies of pushes, published events and templates, while they are sent.
    SmallDeliveries,
    /// Larger bodies, while they are sent.
    LargeDeliveries,
    /// The responses of forges.
    Forges,
    /// Stored events that a job routes. A holder needs no further connection or lock, so a transaction may wait for it.
    Routing,
}

/// Memory that is taken from a share until this is dropped. The default holds nothing.
#[derive(Debug, Default)]
pub struct Reservation(Option<Held>);

/// A share stayed exhausted for as long as a request may wait.
#[derive(Debug, thiserror::Error)]
#[error("the server is handling too many large bodies at once")]
pub struct MemoryBusy;

/// The most bytes of large endpoint settings that a worker holds at a time.
pub fn settings_bytes_max() -> usize {
    process_bytes_max() / SETTINGS_FRACTION
}

/// The most lanes that fit in the process. Their reserve and the idle connections can each be as many again.
pub fn connections_max() -> usize {
    (process_bytes_max() / BYTES_PER_CONNECTION).min(open_files_max() / FILES_FRACTION).clamp(16, 65_536)
}

/// The most forge connections that a server lists at a time.
pub fn listings_max() -> usize {
    (process_bytes_max() / BYTES_PER_LISTING).clamp(2, 64)
}

impl Share {
    /// The share for sending a body of this size.
    pub fn for_delivery(body_bytes: usize) -> Self {
        if body_bytes <= SMALL_DELIVERY_BYTES_MAX { Self::SmallDeliveries } else { Self::LargeDeliveries }
    }

    /// Waits until `bytes` are free. More than the whole share waits until it can run alone. Cancel safe.
    pub async fn reserve(self, bytes: usize) -> Reservation {
        self.pool().reserve(bytes).await
    }

    /// Like [`Self::reserve`], for a request whose client is waiting.
    pub async fn reserve_in_time(self, bytes: usize) -> Result<Reservation, MemoryBusy> {
        tokio::time::timeout(WAIT_MAX, self.reserve(bytes)).await.map_err(|_| MemoryBusy)
    }

    /// The size of the share.
    pub fn bytes_max(self) -> usize {
        self.pool().bytes_max
    }

    fn pool(self) -> &'static Pool {
        match self {
            Self::Hooks => &HOOKS,
            Self::SmallDeliveries => &SMALL_DELIVERIES,
            Self::LargeDeliveries => &LARGE_DELIVERIES,
            Self::Forges => &FORGES,
            Self::Routing => &ROUTING,
        }
    }
}

impl Reservation {
    /// Whether it holds nothing.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether others are waiting for its share.
    pub fn is_contended(&self) -> bool {
        self.0.as_ref().is_some_and(|held| held.pool.waiting.load(Ordering::Relaxed) > 0)
    }

    /// Gives back all but `bytes`, once the other copies of the body are freed.
    pub fn shrink_to(&mut self, bytes: usize) {
        if let Some(Held { permit, .. }) = &mut self.0 {
            drop(permit.split(permit.num_permits().saturating_sub(bytes)));
        }
    }
}

#[derive(Debug)]
pub(crate) struct Pool {
    bytes_max: usize,
    /// One permit per byte.
    free: Semaphore,
    waiting: AtomicUsize,
}

#[derive(Debug)]
struct Held {
    pool: &'static Pool,
    permit: SemaphorePermit<'static>,
}

/// Counts a reservation as waiting, until it is granted or cancelled.
struct Waiting(&'static Pool);

impl Pool {
    pub(crate) const fn new(bytes_max: usize) -> Self {
        Self { bytes_max, free: Semaphore::const_new(bytes_max), waiting: AtomicUsize::new(0) }
    }

    /// `None` if it would have to wait.
    pub(crate) fn try_reserve(&'static self, permits: u32) -> Option<Reservation> {
        let permit = self.free.try_acquire_many(permits).ok()?;
        Some(Reservation(Some(Held { pool: self, permit })))
    }

    pub(crate) async fn reserve(&'static self, bytes: usize) -> Reservation {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(self);
        let permits = u32::try_from(bytes.min(self.bytes_max)).unwrap_or(u32::MAX);
        // The semaphore is never closed.
        Reservation(self.free.acquire_many(permits).await.ok().map(|permit| Held { pool: self, permit }))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn reservations_are_served_in_order_and_an_oversized_one_runs_alone() {
        static POOL: Pool = Pool::new(100);
        let first = POOL.reserve(60).now_or_never().unwrap();
        assert!(!first.is_contended());
        let mut oversized = pin!(POOL.reserve(1000));
        let mut later = pin!(POOL.reserve(10));
        assert!(oversized.as_mut().now_or_never().is_none());
        assert!(later.as_mut().now_or_never().is_none(), "it would starve the oversized one");
        assert!(first.is_contended());

        drop(first);
        let mut oversized = oversized.now_or_never().unwrap();
        assert!(later.as_mut().now_or_never().is_none());
        oversized.shrink_to(90);
        assert!(later.now_or_never().is_some());
        assert!(!oversized.is_contended());
    }

    #[test]
    fn a_cancelled_reservation_holds_nothing() {
        static POOL: Pool = Pool::new(100);
        let first = POOL.reserve(60).now_or_never().unwrap();
        assert!(POOL.reserve(50).now_or_never().is_none());
        assert!(!first.is_contended());
        assert!(POOL.reserve(40).now_or_never().is_some());
    }
}
