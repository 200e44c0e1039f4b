//! Notifies the tasks that sleep until a time that is stored in the database.
//!
//! Triggers send `NOTIFY surehook_schedule` when such a time moves closer. It has its own channel, so that these tasks
//! do not wake up for every delivery.

use tokio::sync::watch;

use super::wake::Wake;

/// Receives the notifications of one task.
#[derive(Clone, Debug)]
pub struct ScheduleChanges {
    is_listening: watch::Receiver<bool>,
}

impl ScheduleChanges {
    /// Receives the notifications of the listener that runs with `wake`.
    pub fn of(wake: &Wake) -> Self {
        Self { is_listening: wake.signals().schedule().subscribe() }
    }

    /// Whether notifications can arrive. A task must poll often while they cannot.
    pub fn is_listening(&self) -> bool {
        *self.is_listening.borrow()
    }

    /// Waits for a notification since the last call, or for the listener to connect or disconnect. Cancel safe.
    pub async fn changed(&mut self) {
        if self.is_listening.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
