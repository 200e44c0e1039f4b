//! Loads the bodies that are too large for a claim or a read, within the memory budget. Lanes that send the same body at
//! the same time share one copy.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};

use crate::model::memory::{Reservation, Share};
use crate::store::bodies::BodyKey;
use crate::store::{Database, DatabaseError};

/// After this long, a lane joins no body whose memory others wait for. Overlapping retries could otherwise keep it for ever.
const SHARED_FOR: Duration = Duration::from_secs(5);
/// Loads leave the worker's other connections to claims, results and heartbeats.
const CONNECTIONS_MAX: usize = 2;
/// The connection's buffer, and the body.
const COPIES_WHILE_LOADING: usize = 2;

/// The bodies that lanes are loading or sending.
#[derive(Debug)]
pub(super) struct Bodies {
    slots: Mutex<HashMap<BodyKey, Weak<Slot>>>,
    connections: Semaphore,
}

/// A lane's use of a body. Its memory returns to the budget when the last one is dropped.
pub(super) struct SharedBody(Arc<Slot>);

#[derive(Debug)]
struct Slot {
    key: BodyKey,
    /// Holds `None` if the body is no longer stored.
    loaded: OnceCell<Option<Loaded>>,
    lacks_memory: AtomicBool,
}

#[derive(Debug)]
struct Loaded {
    bytes: Bytes,
    at: Instant,
    memory: Reservation,
}

impl Default for Bodies {
    fn default() -> Self {
        Self { slots: Mutex::default(), connections: Semaphore::new(CONNECTIONS_MAX) }
    }
}

impl Bodies {
    /// The body that other lanes are loading or sending, or else an empty one for [`Self::load`].
    pub(super) fn share(&self, key: &BodyKey) -> SharedBody {
        let is_current = |slot: &Arc<Slot>| match slot.loaded.get() {
            Some(Some(loaded)) => loaded.at.elapsed() < SHARED_FOR || !loaded.memory.is_contended(),
            Some(None) => false,
            None => true,
        };
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.get(key).and_then(Weak::upgrade).filter(is_current) {
            return SharedBody(slot);
        }
        slots.retain(|_, slot| slot.strong_count() > 0);
        let slot = Arc::new(Slot { key: key.clone(), loaded: OnceCell::new(), lacks_memory: AtomicBool::new(false) });
        slots.insert(key.clone(), Arc::downgrade(&slot));
        SharedBody(slot)
    }

    /// Waits for memory and loads a body, unless another lane has done so. Cancel safe.
    pub(super) async fn load(&self, database: &Database, body: &SharedBody) -> Result<(), DatabaseError> {
        body.0.loaded.get_or_try_init(|| self.read(database, &body.0)).await.map(drop)
    }

    async fn read(&self, database: &Database, slot: &Slot) -> Result<Option<Loaded>, DatabaseError> {
        let Slot { key, lacks_memory, .. } = slot;
        let size = {
            let _turn = self.connections.acquire().await;
            key.size(&database.worker_session().await?).await?
        };
        let Some(size) = size else { return Ok(None) };
        lacks_memory.store(true, Ordering::Relaxed);
        let mut memory = Share::for_delivery(size).reserve(size.saturating_mul(COPIES_WHILE_LOADING)).await;
        lacks_memory.store(false, Ordering::Relaxed);
        let _turn = self.connections.acquire().await;
        let bytes = key.load_whole(&database.worker_session().await?, size).await?;
        memory.shrink_to(size);
        Ok(bytes.map(|bytes| Loaded { bytes: bytes.into(), at: Instant::now(), memory }))
    }
}

impl SharedBody {
    /// `None` if the body is no longer stored.
    pub(super) fn bytes(&self) -> Option<Bytes> {
        Some(self.0.loaded.get()?.as_ref()?.bytes.clone())
    }

    /// Whether its load is waiting for the budget.
    pub(super) fn lacks_memory(&self) -> bool {
        self.0.lacks_memory.load(Ordering::Relaxed)
    }
}
