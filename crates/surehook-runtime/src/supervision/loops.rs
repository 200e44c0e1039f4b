//! Reports and restarts background loops that panic, return or stall.
//!
//! A panic ends only its task, so the process would otherwise look healthy while doing nothing. Each loop marks the
//! start and end of an iteration, and an iteration that takes too long counts as a stall.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::failure_run::FailureRun;

/// How often a loop is checked.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// How long an aborted loop may take to end.
const ENDS_WITHIN: Duration = Duration::from_secs(2);
/// The first and the longest delay before a restart.
const RESTART_DELAY_MIN: Duration = Duration::from_millis(500);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(30);
/// The backoff resets after a loop has run for this long.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Tracks the current iteration of a loop. Clones share it.
#[derive(Clone, Debug)]
pub struct LoopProgress {
    created: Instant,
    /// One more than the iteration's start in milliseconds since `created`; 0 while idle.
    began: Arc<AtomicU64>,
    /// Whether an iteration has ended.
    has_advanced: Arc<AtomicBool>,
    failures: Arc<Mutex<FailureRun>>,
}

impl Default for LoopProgress {
    fn default() -> Self {
        Self { created: Instant::now(), began: Arc::default(), has_advanced: Arc::default(), failures: Arc::default() }
    }
}

impl LoopProgress {
    /// Marks the start of an iteration.
    pub fn mark_busy(&self) {
        let now = u64::try_from(self.created.elapsed().as_millis()).unwrap_or(u64::MAX - 1);
        self.set_began(now + 1);
    }

    /// Marks the loop as idle, which has no time limit.
    pub fn mark_idle(&self) {
        self.set_began(0);
    }

    pub(super) fn record_result(&self, has_succeeded: bool, now: Instant) {
        self.failures.lock().record(has_succeeded, now);
    }

    fn set_began(&self, began: u64) {
        if self.began.swap(began, Ordering::Relaxed) != 0 {
            self.has_advanced.store(true, Ordering::Relaxed);
        }
    }

    /// The duration of the current iteration; zero while idle.
    pub fn busy_for(&self) -> Duration {
        match self.began.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            began => self.created.elapsed().saturating_sub(Duration::from_millis(began - 1)),
        }
    }
}

/// Why a loop ended unexpectedly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It panicked with this message.
    Panicked(String),
    /// It returned.
    Ended,
    /// An iteration has stalled for this long.
    StandsStill(Duration),
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Panicked(message) => write!(f, "it panicked: {message}"),
            Self::Ended => write!(f, "it ended"),
            Self::StandsStill(duration) => write!(f, "it has been stalled for {} s", duration.as_secs()),
        }
    }
}

/// Called with the name of each loop that is restarted.
pub type LoopObserver = Arc<dyn Fn(&'static str) + Send + Sync>;

/// The loops of a process. Cloning shares them.
#[derive(Clone, Default)]
pub struct Loops {
    observer: Option<LoopObserver>,
    /// The parts that are currently down, with the cause.
    down: Arc<Mutex<BTreeMap<LoopPart, String>>>,
    /// The failures of each running part.
    failures: Arc<Mutex<BTreeMap<LoopPart, Weak<Mutex<FailureRun>>>>>,
    /// The task for which this clone reports. Empty if it reports for whole loops.
    task: &'static str,
}

/// A loop, or one of several tasks that share its name.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LoopPart {
    name: &'static str,
    task: &'static str,
}

impl std::fmt::Debug for Loops {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Loops").field("down", &self.down).finish_non_exhaustive()
    }
}

impl Loops {
    /// Creates a supervisor that reports restarts to `observer`.
    pub fn new(observer: LoopObserver) -> Self {
        Self { observer: Some(observer), ..Self::default() }
    }

    /// The loops that are currently down, with the cause, sorted by name.
    pub fn down(&self) -> Vec<(&'static str, String)> {
        let mut down: Vec<_> = self.down.lock().iter().map(|(part, fault)| (part.name, fault.clone())).collect();
        down.dedup_by_key(|(name, _)| *name);
        down
    }

    /// The loops that have had no successful iteration for a long time.
    pub(super) fn unsuccessful(&self) -> Vec<&'static str> {
        let has_lasted = |run: &Weak<Mutex<FailureRun>>| run.upgrade().is_some_and(|run| run.lock().has_lasted());
        self.failures.lock().iter().filter(|(_, run)| has_lasted(run)).map(|(part, _)| part.name).collect()
    }

    pub(super) fn forget_failures(&self) {
        for run in self.failures.lock().values().filter_map(Weak::upgrade) {
            *run.lock() = FailureRun::default();
        }
    }

    /// A clone for one task, which does not mark the other tasks of its loop as running.
    pub(crate) fn for_task(&self, task: &'static str) -> Self {
        Self { task, ..self.clone() }
    }

    /// Reports a loop that failed and will be restarted.
    pub fn report_failure(&self, name: &'static str, fault: &Fault) {
        tracing::error!(loop_name = name, %fault, "background loop failed; restarting it (this is a bug; please report it)");
        self.mark_down(name, fault.to_string());
        if let Some(observer) = &self.observer {
            observer(name);
        }
    }

    /// Marks a loop as down.
    pub fn mark_down(&self, name: &'static str, cause: String) {
        self.down.lock().insert(LoopPart { name, task: self.task }, cause);
    }

    /// Marks a loop as running.
    pub fn mark_running(&self, name: &'static str) {
        self.down.lock().remove(&LoopPart { name, task: self.task });
    }

    /// Runs the future that `begin` returns, and restarts it if it panics, returns, or spends more than `still_after`
    /// in one iteration (`None` means no limit). The future must be safe to cancel. After `stop`, waits for it to
    /// finish. A loop that has stalled counts as down until it completes an iteration.
    pub async fn keep<Run>(
        &self,
        name: &'static str,
        still_after: Option<Duration>,
        stop: CancellationToken,
        begin: impl Fn(LoopProgress) -> Run,
    ) where
        Run: Future<Output = ()> + Send + 'static,
    {
        let mut backoff = Backoff::default();
        let mut has_stalled = false;
        while !stop.is_cancelled() {
            let progress = LoopProgress::default();
            self.failures.lock().insert(LoopPart { name, task: self.task }, Arc::downgrade(&progress.failures));
            let mut task = JoinSet::new();
            task.spawn(caught(begin(progress.clone())));
            backoff.mark_started();
            let fault = loop {
                has_stalled &= !progress.has_advanced.load(Ordering::Relaxed);
                if !has_stalled {
                    self.mark_running(name);
                }
                tokio::select! {
                    ended = task.join_next() => break ended.and_then(Result::ok).unwrap_or(Fault::Ended),
                    () = tokio::time::sleep(CHECK_EVERY), if still_after.is_some() => {
                        let busy_for = progress.busy_for();
                        if still_after.is_some_and(|limit| busy_for > limit) && !stop.is_cancelled() {
                            break Fault::StandsStill(busy_for);
                        }
                    }
                }
            };
            if stop.is_cancelled() && !matches!(fault, Fault::Panicked(_)) {
                break;
            }
            has_stalled = matches!(fault, Fault::StandsStill(_));
            self.report_failure(name, &fault);
            task.abort_all();
            // A task that never yields cannot be aborted, so it is detached.
            if tokio::time::timeout(ENDS_WITHIN, async { while task.join_next().await.is_some() {} }).await.is_err() {
                task.detach_all();
            }
            backoff.wait(&stop).await;
        }
        self.mark_running(name);
    }
}

/// Runs a loop and returns how it ended.
pub async fn caught(run: impl Future<Output = ()>) -> Fault {
    match AssertUnwindSafe(run).catch_unwind().await {
        Ok(()) => Fault::Ended,
        Err(panic) => Fault::Panicked(message(panic.as_ref())),
    }
}

fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no message".into())
}

/// The restart delay, which doubles until the loop has run for a while.
#[derive(Debug)]
pub struct Backoff {
    wait: Duration,
    began: Instant,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { wait: RESTART_DELAY_MIN, began: Instant::now() }
    }
}

impl Backoff {
    /// Records that a run begins.
    pub fn mark_started(&mut self) {
        self.began = Instant::now();
    }

    /// Waits before the next run, or until `stop`. A stable run resets the delay.
    pub async fn wait(&mut self, stop: &CancellationToken) {
        if self.began.elapsed() > STABLE_AFTER {
            self.wait = RESTART_DELAY_MIN;
        }
        tokio::select! {
            () = tokio::time::sleep(self.wait) => {}
            () = stop.cancelled() => {}
        }
        self.wait = (self.wait * 2).min(RESTART_DELAY_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;

    /// Supervises a loop that runs `fault` on its first two starts. Returns the reported names and the number of
    /// starts.
    async fn supervise<Run>(still_after: Option<Duration>, fault: fn(LoopProgress) -> Run) -> (Vec<&'static str>, usize)
    where
        Run: Future<Output = ()> + Send + 'static,
    {
        let reported = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&reported);
        let began = Arc::new(AtomicUsize::new(0));
        let loops = Loops::new(Arc::new(move |name| seen.lock().push(name)));
        let stop = CancellationToken::new();
        let stopping = stop.clone();
        let counted = Arc::clone(&began);
        loops
            .keep("tested", still_after, stop.clone(), |progress| {
                let nth = counted.fetch_add(1, Ordering::SeqCst);
                let stop = stopping.clone();
                async move {
                    if nth < 2 {
                        return fault(progress).await;
                    }
                    stop.cancel();
                }
            })
            .await;
        assert!(loops.down().is_empty());
        let reported = reported.lock().clone();
        (reported, began.load(Ordering::SeqCst))
    }

    #[tokio::test]
    async fn a_loop_that_panics_returns_or_stalls_is_restarted() {
        assert_eq!(supervise(None, |_| async { panic!("no") }).await, (vec!["tested"; 2], 3));
        assert_eq!(supervise(None, |_| async {}).await, (vec!["tested"; 2], 3));
        let short = Some(Duration::from_millis(1));
        let stalls = |progress: LoopProgress| async move {
            progress.mark_busy();
            std::future::pending::<()>().await;
        };
        assert_eq!(supervise(short, stalls).await, (vec!["tested"; 2], 3));
        let progress = LoopProgress::default();
        progress.mark_busy();
        progress.mark_idle();
        assert_eq!(progress.busy_for(), Duration::ZERO, "an idle loop never stalls");
    }
}
