//! Lets a push interrupt the maintenance of its repository.

use std::sync::{Arc, Mutex, PoisonError};

use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// Tracks the repository under maintenance. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct GiveWay(Arc<Mutex<Option<(Uuid, CancellationToken)>>>);

/// Marks a repository as under maintenance until dropped.
#[derive(Debug)]
pub struct Working {
    owner: GiveWay,
    asked: CancellationToken,
}

impl GiveWay {
    /// Interrupts maintenance if it is running in this repository.
    pub fn ask(&self, repository_id: Uuid) {
        if let Some((id, asked)) = &*self.0.lock().unwrap_or_else(PoisonError::into_inner)
            && *id == repository_id
        {
            asked.cancel();
        }
    }

    /// Marks this repository as the one under maintenance.
    pub fn begin(&self, repository_id: Uuid) -> Working {
        let asked = CancellationToken::new();
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((repository_id, asked.clone()));
        Working { owner: self.clone(), asked }
    }
}

impl Working {
    /// Cancelled when a push arrives.
    pub fn asked(&self) -> &CancellationToken {
        &self.asked
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        *self.owner.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}
