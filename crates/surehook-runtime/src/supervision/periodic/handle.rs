//! Lets a test step a task and override its interval. Without the `crash-points` feature, which no release enables,
//! nothing can make such a request.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// Controls a task across its restarts. Dropping the handle does not stop the task.
#[derive(Clone, Debug)]
pub struct TaskHandle(Arc<Shared>);

/// How a step ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    /// The task has no more work.
    Succeeded,
    /// The iteration failed with this error.
    Failed(String),
}

#[derive(Debug)]
struct Shared {
    name: &'static str,
    requests: Mutex<Requests>,
    changed: Notify,
}

#[derive(Debug)]
struct Requests {
    interval: Option<Duration>,
    /// The steps that wait for the next iteration. `None` once the task has stopped.
    steps: Option<Vec<oneshot::Sender<StepOutcome>>>,
}

/// Ends the waiting and future steps of a task when it is dropped.
pub(super) struct CloseOnDrop(TaskHandle);

#[cfg(feature = "crash-points")]
impl TaskHandle {
    /// Replaces every wait of the task, also one that has begun. With [`Duration::MAX`], only steps and wake-ups start
    /// an iteration.
    pub fn set_interval(&self, interval: Duration) {
        self.0.requests.lock().interval = Some(interval);
        self.0.changed.notify_one();
    }

    /// Starts an iteration after any that is running. The receiver gets the outcome once the task has failed or left no
    /// more work, and is closed if the task stops, panics or is restarted first.
    pub(super) fn request_step(&self) -> oneshot::Receiver<StepOutcome> {
        let (sender, receiver) = oneshot::channel();
        if let Some(steps) = &mut self.0.requests.lock().steps {
            steps.push(sender);
        }
        self.0.changed.notify_one();
        receiver
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.0.requests.lock().steps.is_none()
    }
}

impl TaskHandle {
    /// The name of the task.
    pub fn name(&self) -> &'static str {
        self.0.name
    }

    pub(super) fn new(name: &'static str) -> Self {
        let requests = Mutex::new(Requests { interval: None, steps: Some(Vec::new()) });
        Self(Arc::new(Shared { name, requests, changed: Notify::new() }))
    }

    pub(super) fn close_on_drop(&self) -> CloseOnDrop {
        CloseOnDrop(self.clone())
    }

    pub(super) fn interval_override(&self) -> Option<Duration> {
        self.0.requests.lock().interval
    }

    pub(super) fn has_steps(&self) -> bool {
        self.0.requests.lock().steps.as_ref().is_some_and(|steps| !steps.is_empty())
    }

    pub(super) fn take_steps(&self) -> Vec<oneshot::Sender<StepOutcome>> {
        self.0.requests.lock().steps.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Completes after a request, also one that was made before the call.
    pub(super) async fn changed(&self) {
        self.0.changed.notified().await;
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        let Self(TaskHandle(shared)) = self;
        shared.requests.lock().steps = None;
    }
}
