//! The admission rule of HTTP requests. A request is charged for its body and for every row that it reads, so a handler
//! is bounded without declaring anything.
//!
//! A small total needs no permission. A medium one needs one of a few slots, and a large one the only large slot. The
//! holder of that slot never waits for memory, so every wait ends. Outside a request, nothing is charged.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;

use crate::memory::limit::process_bytes_max;
use crate::memory::{MIB, Pool, Reservation, WAIT_MAX};

/// The bytes that a request reads exist about three times: as they arrived, decoded, and in the response.
const COPIES: usize = 3;
/// The memory that a column or a JSON value takes in addition to its text.
const VALUE_BYTES: usize = 96;
/// The limit on concurrent requests bounds the total of the small ones.
const SMALL_BYTES_MAX: usize = 256 * 1024;
const MEDIUM_BYTES_MAX: usize = 8 * MIB;
/// One request may take this fraction of the process's memory.
const LARGE_FRACTION: usize = 3;
/// How long a request waits for a slot while it may hold a connection. After 10 s, its statement would count as lost.
const WAIT_IN_PLACE_MAX: Duration = Duration::from_secs(8);

// These count slots instead of bytes.
static MEDIUM_SLOTS: Pool = Pool::new(6);
static LARGE_SLOTS: Pool = Pool::new(1);

tokio::task_local! {
    static SCOPE: Option<Arc<Scope>>;
}

/// Why a request was not given more memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemoryRefusal {
    /// Other requests have the slots.
    #[error("the server is handling too many large requests")]
    Busy,
    /// It exceeds the limit of one request, which is this many bytes.
    #[error("the request needs more than {} MiB of memory", .0 / MIB)]
    TooLarge(usize),
}

/// What a request does if no slot is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfBusy {
    /// Its statements fail, so that it frees its connections. Call [`Account::wait_for_slot`], and run it again.
    Repeat,
    /// It waits in place, because it may have changed something.
    Wait,
}

/// The memory of one request. Clones share it.
#[derive(Clone, Debug)]
pub struct Account(Arc<Ledger>);

#[derive(Debug)]
struct Ledger {
    if_busy: IfBusy,
    bytes_max: usize,
    state: Mutex<State>,
    /// Held while a slot is awaited. Concurrent parts of a request would otherwise wait for each other's slot.
    growing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    charged_bytes: usize,
    /// The size that `slot` allows.
    size: Size,
    slot: Reservation,
    /// The latest refusal, and the size that was asked for.
    refusal: Option<(MemoryRefusal, Size)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Size {
    #[default]
    Small,
    Medium,
    Large,
}

/// A part of a request. Its charges are refunded when it ends.
struct Scope {
    account: Account,
    charged_bytes: AtomicUsize,
}

/// The memory that this much text, with this many values, is charged as.
pub fn cost(text_bytes: usize, values: usize) -> usize {
    text_bytes.saturating_mul(COPIES).saturating_add(values.saturating_mul(VALUE_BYTES))
}

/// The most memory that one request may take.
pub fn request_bytes_max() -> usize {
    process_bytes_max() / LARGE_FRACTION
}

/// Charges the current request for memory that comes from neither its body nor the database.
pub async fn charge(bytes: usize) -> Result<(), MemoryRefusal> {
    charge_within(bytes, WAIT_IN_PLACE_MAX).await
}

/// Like [`charge`], with a longer wait. The caller must hold no connection.
pub async fn charge_patiently(bytes: usize) -> Result<(), MemoryRefusal> {
    charge_within(bytes, WAIT_MAX).await
}

/// Gets the slot for a charge that is about to be made. A row is charged only after it has arrived, so call this before
/// reading a very large one. The caller must hold no connection.
pub async fn make_room(bytes: usize) -> Result<(), MemoryRefusal> {
    transient(charge_patiently(bytes)).await
}

/// Runs work that frees what it has read, such as one round of a loop, and then refunds its charges.
pub fn transient<F: Future>(work: F) -> impl Future<Output = F::Output> {
    SCOPE.scope(current().map(|scope| Scope::new(&scope.account)), Box::pin(work))
}

/// Runs work that has limits of its own, and charges nothing for it.
pub fn exempt<F: Future>(work: F) -> impl Future<Output = F::Output> {
    SCOPE.scope(None, Box::pin(work))
}

/// Whether the current request has used a third of its limit. A page that can end early should do so then.
pub fn is_filling_up() -> bool {
    current().is_some_and(|scope| scope.account.0.state.lock().charged_bytes > scope.account.0.bytes_max / 3)
}

/// Whether the current task runs a request that is charged.
pub(crate) fn is_metered() -> bool {
    current().is_some()
}

/// Whether the current request has the large slot.
pub(crate) fn is_large() -> bool {
    current().is_some_and(|scope| scope.account.0.state.lock().size == Size::Large)
}

fn current() -> Option<Arc<Scope>> {
    SCOPE.try_with(Clone::clone).ok().flatten()
}

async fn charge_within(bytes: usize, wait_max: Duration) -> Result<(), MemoryRefusal> {
    let Some(scope) = current() else { return Ok(()) };
    let ledger = &scope.account.0;
    while let Some(wanted) = ledger.try_charge(bytes)? {
        if timeout(wait_max, ledger.grow(wanted)).await.is_err() {
            return Err(ledger.state.lock().refuse(MemoryRefusal::Busy, wanted));
        }
    }
    scope.charged_bytes.fetch_add(bytes, Ordering::Relaxed);
    Ok(())
}

impl Account {
    /// An account without charges.
    pub fn new(if_busy: IfBusy) -> Self {
        Self::with_limit(if_busy, request_bytes_max())
    }

    fn with_limit(if_busy: IfBusy, bytes_max: usize) -> Self {
        Self(Arc::new(Ledger { if_busy, bytes_max, state: Mutex::default(), growing: tokio::sync::Mutex::default() }))
    }

    /// Runs a request, and charges this account for what it reads.
    pub fn meter<F: Future>(&self, request: F) -> impl Future<Output = F::Output> + use<F> {
        SCOPE.scope(Some(Scope::new(self)), request)
    }

    /// The latest refusal. The request's own error may not show it.
    pub fn refusal(&self) -> Option<MemoryRefusal> {
        self.0.state.lock().refusal.map(|(refusal, _)| refusal)
    }

    /// Gives up its slot, and waits for the one that it was refused.
    pub async fn wait_for_slot(&self) -> Result<(), MemoryRefusal> {
        let refusal = std::mem::take(&mut *self.0.state.lock()).refusal;
        let wanted = refusal.map_or(Size::Small, |(_, wanted)| wanted);
        timeout(WAIT_MAX, self.0.grow(wanted)).await.map_err(|_| MemoryRefusal::Busy)
    }

    /// Ends the request, and returns the slot to hold while its response is sent. A small response needs none.
    pub fn into_slot(self, response_bytes: usize) -> Reservation {
        let State { size, slot, .. } = std::mem::take(&mut *self.0.state.lock());
        match Size::of(response_bytes) {
            Size::Small => Reservation::default(),
            Size::Medium if size != Size::Medium => MEDIUM_SLOTS.try_reserve(1).unwrap_or(slot),
            Size::Medium | Size::Large => slot,
        }
    }
}

impl Ledger {
    /// Makes the charge, or returns the size whose slot must be awaited first.
    fn try_charge(&self, bytes: usize) -> Result<Option<Size>, MemoryRefusal> {
        let mut state = self.state.lock();
        if let (Some((refusal, _)), IfBusy::Repeat) = (state.refusal, self.if_busy) {
            return Err(refusal);
        }
        let total = state.charged_bytes.saturating_add(bytes);
        let wanted = Size::of(total);
        if total > self.bytes_max {
            return Err(state.refuse(MemoryRefusal::TooLarge(self.bytes_max), wanted));
        }
        if wanted > state.size {
            let slots = if wanted == Size::Large { &LARGE_SLOTS } else { &MEDIUM_SLOTS };
            match (slots.try_reserve(1), self.if_busy) {
                (Some(slot), _) => state.upgrade(wanted, slot),
                (None, IfBusy::Repeat) => return Err(state.refuse(MemoryRefusal::Busy, wanted)),
                (None, IfBusy::Wait) => return Ok(Some(wanted)),
            }
        }
        state.charged_bytes = total;
        Ok(None)
    }

    /// Waits for a slot of at least this size.
    async fn grow(&self, wanted: Size) {
        let _growing = self.growing.lock().await;
        let size = self.state.lock().size;
        let (size, slot) = match wanted {
            _ if wanted <= size => return,
            Size::Large => (Size::Large, LARGE_SLOTS.reserve(1).await),
            // The holders of the medium slots may be slow, or be waiting for a connection that this request holds.
            Size::Small | Size::Medium => tokio::select! {
                biased;
                slot = MEDIUM_SLOTS.reserve(1) => (Size::Medium, slot),
                slot = LARGE_SLOTS.reserve(1) => (Size::Large, slot),
            },
        };
        self.state.lock().upgrade(size, slot);
    }
}

impl State {
    fn upgrade(&mut self, size: Size, slot: Reservation) {
        if size > self.size {
            self.size = size;
            self.slot = slot;
        }
    }

    fn refuse(&mut self, refusal: MemoryRefusal, wanted: Size) -> MemoryRefusal {
        self.refusal = Some((refusal, wanted));
        refusal
    }
}

impl Size {
    fn of(bytes: usize) -> Self {
        if bytes <= SMALL_BYTES_MAX {
            Self::Small
        } else if bytes <= MEDIUM_BYTES_MAX {
            Self::Medium
        } else {
            Self::Large
        }
    }
}

impl Scope {
    fn new(account: &Account) -> Arc<Self> {
        Arc::new(Self { account: account.clone(), charged_bytes: AtomicUsize::new(0) })
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        let mut state = self.account.0.state.lock();
        state.charged_bytes = state.charged_bytes.saturating_sub(*self.charged_bytes.get_mut());
    }
}
