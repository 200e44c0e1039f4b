//! The use cases, one module per noun.
//!
//! A use case is a function that takes the [`App`] and a request, and returns a serializable view or an [`AppError`]. It
//! validates its input, and neither prints nor depends on how it was called.

mod error;
pub(crate) mod mask;
mod paging;
pub(crate) mod probe;

use surehook_outbox::Database;
use surehook_outbox::worker::notifications;

pub(crate) use error::{AppError, ErrorKind};
pub(crate) use paging::{Page, PageRequest};

/// What every use case needs. Cheap to clone.
#[derive(Clone)]
pub(crate) struct App {
    database: Database,
}

impl App {
    pub(crate) fn new(database: Database) -> Self {
        Self { database }
    }

    /// Notifies workers that something has become due. A failure only delays the work until their next poll.
    async fn wake_workers(&self) {
        if let Err(error) = notifications::tell(&self.database).await {
            tracing::debug!(error = &error as &dyn std::error::Error, "cannot notify workers");
        }
    }
}
