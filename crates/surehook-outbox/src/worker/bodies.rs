//! Loads the bodies that are too large for a claim or a read, within the memory budget. Lanes that send the same body at
//! the same time share one copy.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};

use crate::model::memory::{Reservation, Share};
use crate::store::bodies::BodyKey;
use crate::store::{Database, DatabaseError};

/// Later lanes load the body again. Otherwise overlapping retries could keep it in memory for ever.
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

/// Holds `None` if the body is no longer stored.
type Slot = OnceCell<Option<Loaded>>;

#[derive(Debug)]
struct Loaded {
    bytes: Bytes,
    at: Instant,
    _memory: Reservation,
}

impl Default for Bodies {
    fn default() -> Self {
        Self { slots: Mutex::default(), connections: Semaphore::new(CONNECTIONS_MAX) }
    }
}

impl Bodies {
    /// Waits for memory and loads a body, unless another lane has it. Cancel safe.
    pub(super) async fn get(&self, database: &Database, key: &BodyKey) -> Result<SharedBody, DatabaseError> {
        let slot = self.slot(key);
        slot.get_or_try_init(|| self.load(database, key)).await?;
        Ok(SharedBody(slot))
    }

    fn slot(&self, key: &BodyKey) -> Arc<Slot> {
        let is_current = |slot: &Arc<Slot>| match slot.get() {
            Some(Some(loaded)) => loaded.at.elapsed() < SHARED_FOR,
            Some(None) => false,
            None => true,
        };
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.get(key).and_then(Weak::upgrade).filter(is_current) {
            return slot;
        }
        slots.retain(|_, slot| slot.strong_count() > 0);
        let slot = Arc::new(Slot::new());
        slots.insert(key.clone(), Arc::downgrade(&slot));
        slot
    }

    async fn load(&self, database: &Database, key: &BodyKey) -> Result<Option<Loaded>, DatabaseError> {
        let size = {
            let _turn = self.connections.acquire().await;
            key.size(&database.worker_session().await?).await?
        };
        let Some(size) = size else { return Ok(None) };
        let mut memory = Share::for_delivery(size).reserve(size.saturating_mul(COPIES_WHILE_LOADING)).await;
        let _turn = self.connections.acquire().await;
        let bytes = key.load_whole(&database.worker_session().await?, size).await?;
        memory.shrink_to(size);
        Ok(bytes.map(|bytes| Loaded { bytes: bytes.into(), at: Instant::now(), _memory: memory }))
    }
}

impl SharedBody {
    /// `None` if the body is no longer stored.
    pub(super) fn bytes(&self) -> Option<Bytes> {
        Some(self.0.get()?.as_ref()?.bytes.clone())
    }
}
