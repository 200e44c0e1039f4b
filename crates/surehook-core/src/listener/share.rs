//! Bounds the requests of anonymous clients, so that stalled ones cannot keep others out.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use surehook_runtime::supervision::log_throttle::LogThrottle;
use tokio_util::sync::CancellationToken;

/// Logs at most once a minute that a limit has been reached.
pub struct Saturation {
    resource: &'static str,
    limit: usize,
    throttle: Mutex<LogThrottle>,
}

impl Saturation {
    pub fn new(resource: &'static str, limit: usize) -> Self {
        Self { resource, limit, throttle: Mutex::default() }
    }

    pub fn log(&self) {
        if self.throttle.lock().record_failure() {
            tracing::warn!(limit = self.limit, "reached the limit on {}", self.resource);
        }
    }
}

/// A number of slots. When all are taken, a new request displaces the one that has waited longest for its client.
pub struct Share {
    saturation: Saturation,
    holders: Mutex<Vec<Arc<Holder>>>,
}

#[derive(Default)]
struct Holder {
    waiting_since: Mutex<Option<Instant>>,
    displaced: CancellationToken,
}

/// A slot of a [`Share`], held until it is dropped.
pub struct Slot {
    share: Arc<Share>,
    holder: Arc<Holder>,
}

impl Share {
    pub fn new(resource: &'static str, slots: usize) -> Arc<Self> {
        Arc::new(Self { saturation: Saturation::new(resource, slots), holders: Mutex::default() })
    }

    /// Returns `None` if the server is working on the request in every slot.
    pub fn admit(self: &Arc<Self>) -> Option<Slot> {
        let mut holders = self.holders.lock();
        if holders.len() >= self.saturation.limit {
            self.saturation.log();
            let waiting = holders.iter().enumerate().filter_map(|(index, holder)| {
                let since = *holder.waiting_since.lock();
                Some((since?, index))
            });
            let (_, longest) = waiting.min()?;
            holders.swap_remove(longest).displaced.cancel();
        }
        let holder = Arc::new(Holder::default());
        holders.push(Arc::clone(&holder));
        Some(Slot { share: Arc::clone(self), holder })
    }
}

impl Slot {
    /// Runs `reading`, which the client can stall. Returns `None` if another request took the slot meanwhile.
    pub async fn wait_for_client<T>(&self, reading: impl Future<Output = T>) -> Option<T> {
        *self.holder.waiting_since.lock() = Some(Instant::now());
        let read = self.holder.displaced.run_until_cancelled(reading).await;
        *self.holder.waiting_since.lock() = None;
        read
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.share.holders.lock().retain(|holder| !Arc::ptr_eq(holder, &self.holder));
    }
}
