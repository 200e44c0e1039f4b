//! Lets a push interrupt the maintenance of its repository.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// Tracks the repository under maintenance. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Preemption(Arc<Mutex<Option<(Uuid, CancellationToken)>>>);

/// Marks a repository as under maintenance until dropped.
#[derive(Debug)]
pub struct Working {
    owner: Preemption,
    interrupt: CancellationToken,
}

impl Preemption {
    /// Interrupts maintenance if it is running in this repository.
    pub fn ask(&self, repository_id: Uuid) {
        if let Some((id, interrupt)) = &*self.0.lock()
            && *id == repository_id
        {
            interrupt.cancel();
        }
    }

    /// Marks this repository as the one under maintenance.
    pub fn begin(&self, repository_id: Uuid) -> Working {
        let interrupt = CancellationToken::new();
        *self.0.lock() = Some((repository_id, interrupt.clone()));
        Working { owner: self.clone(), interrupt }
    }
}

impl Working {
    /// Cancelled when a push arrives.
    pub fn asked(&self) -> &CancellationToken {
        &self.interrupt
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        *self.owner.0.lock() = None;
    }
}
