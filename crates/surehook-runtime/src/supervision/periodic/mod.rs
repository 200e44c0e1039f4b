//! Runs periodic tasks. A task implements [`PeriodicTask`]; the [`Runner`] waits between its iterations, logs its
//! failures, detects stalls, and restarts it after a panic.

mod driver;
mod handle;
mod health;
#[cfg(feature = "crash-points")]
pub mod remote_control;
mod task;
#[cfg(test)]
#[cfg(feature = "crash-points")]
mod tests;

use std::sync::Arc;

use futures_util::FutureExt as _;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::driver::Driver;
pub use self::handle::{StepOutcome, TaskHandle};
use self::health::HealthRecords;
pub use self::task::{NextRun, OnFailure, OnStall, OnStop, PeriodicTask, TaskSpec, resume_panic};
use super::loops::{LoopProgress, Loops};

/// Supervises the periodic tasks of a process. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Runner {
    loops: Loops,
    records: HealthRecords,
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl Runner {
    /// Creates a runner that reports restarts to `loops`.
    pub fn new(loops: Loops) -> Self {
        Self { loops, ..Self::default() }
    }

    /// Starts a task. `new_task` is called once for the task's spec, and then for each start, so it must be cheap.
    pub fn start<T: PeriodicTask + 'static>(&self, new_task: impl Fn() -> T + Send + Sync + 'static) -> TaskHandle {
        let spec = new_task().spec();
        let handle = registered(TaskHandle::new(spec.name));
        self.tracker.spawn(self.clone().supervise(spec, handle.clone(), new_task).boxed());
        handle
    }

    /// Like [`Self::start`], but the caller polls and joins the task, for example on another runtime.
    pub async fn run<T: PeriodicTask + 'static>(self, new_task: impl Fn() -> T + Send + Sync + 'static) {
        let spec = new_task().spec();
        let handle = registered(TaskHandle::new(spec.name));
        self.supervise(spec, handle, new_task).await;
    }

    /// A runner whose tasks end with `stop` instead of this runner's token. Their health is still reported here.
    pub fn until(&self, stop: CancellationToken) -> Self {
        Self { stop, ..self.clone() }
    }

    /// A token that is cancelled when this runner stops, and can also be cancelled earlier.
    pub fn child_token(&self) -> CancellationToken {
        self.stop.child_token()
    }

    /// Tells the tasks to stop, without waiting for them. Idempotent.
    pub fn begin_stop(&self) {
        self.stop.cancel();
        self.tracker.close();
    }

    /// Stops the tasks, and waits for all that [`Self::start`] has started. Idempotent.
    pub async fn stop(&self) {
        self.begin_stop();
        self.tracker.wait().await;
    }

    /// The loops that have a task with [`OnFailure::Report`] whose latest iteration has failed, or any task that has
    /// only failed for ten minutes. Sorted by name.
    pub fn failing(&self) -> Vec<&'static str> {
        let mut names = self.records.failing();
        names.extend(self.loops.unsuccessful());
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Starts those ten minutes anew, because an outage of the database explains the failures so far.
    pub fn excuse_failures(&self) {
        self.loops.forget_failures();
    }

    /// The loops that have a task whose iteration has exceeded its [`OnStall::Report`] limit, sorted by name.
    pub fn overdue(&self) -> Vec<&'static str> {
        self.records.overdue()
    }

    async fn supervise<T: PeriodicTask + 'static>(
        self,
        spec: TaskSpec,
        handle: TaskHandle,
        new_task: impl Fn() -> T + Send + Sync + 'static,
    ) {
        let _open = handle.close_on_drop();
        let new_task = Arc::new(new_task);
        let begin = |progress| {
            let record = self.records.add(&spec, progress);
            let driver = Driver { spec: spec.clone(), handle: handle.clone(), record, stop: self.stop.clone() };
            let new_task = Arc::clone(&new_task);
            // Boxed, so that all tasks share the code that spawns and supervises them.
            async move { driver.run(new_task()).await }.boxed()
        };
        let restart_after = match spec.on_stall {
            OnStall::Restart(limit) => Some(limit),
            OnStall::Report(_) | OnStall::ExportIterationAge(_) | OnStall::ExportAge(_) => None,
        };
        self.loops.for_task(spec.name).keep(spec.loop_name, restart_after, self.stop.clone(), begin).await;
    }
}

/// Runs a task until stopped, for a caller that does its own supervision: a panic propagates, and a stall shows only in
/// `progress`.
pub async fn run_unsupervised(task: impl PeriodicTask, progress: LoopProgress, stop: CancellationToken) {
    let spec = task.spec();
    let handle = registered(TaskHandle::new(spec.name));
    let _open = handle.close_on_drop();
    let record = HealthRecords::default().add(&spec, progress);
    Driver { spec, handle, record, stop }.run(task).await;
}

/// Lets a test in another process control the task.
fn registered(handle: TaskHandle) -> TaskHandle {
    #[cfg(feature = "crash-points")]
    remote_control::register(&handle);
    handle
}
