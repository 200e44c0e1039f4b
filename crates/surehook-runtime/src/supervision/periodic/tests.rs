//! Tests the runner with a task whose every iteration waits for the test's instruction.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use surehook_testkit::{DEADLINE, eventually};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinSet;

use super::*;
use crate::supervision::liveness::Liveness;

const NEVER: Duration = Duration::MAX;

/// The way in which an iteration ends.
#[derive(Debug)]
enum Ending {
    Return(NextRun),
    Fail,
    Panic,
}

const IDLE: Ending = Ending::Return(NextRun::AfterInterval);

/// An iteration that has begun. It runs until the test sends its ending.
struct Iteration {
    /// Counts from 1 after each start of the task.
    number: u32,
    ending: oneshot::Sender<Ending>,
}

impl Iteration {
    fn end(self, ending: Ending) {
        self.ending.send(ending).unwrap();
    }
}

#[derive(Clone)]
struct Scripted {
    spec: TaskSpec,
    iterations: u32,
    began: mpsc::Sender<Iteration>,
    wake: Arc<Notify>,
    finished: Arc<Notify>,
}

impl PeriodicTask for Scripted {
    type Error = io::Error;

    fn spec(&self) -> TaskSpec {
        self.spec.clone()
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, io::Error> {
        self.iterations += 1;
        let (sender, ending) = oneshot::channel();
        let _ = self.began.try_send(Iteration { number: self.iterations, ending: sender });
        match ending.await {
            Ok(Ending::Return(next)) => Ok(next),
            Ok(Ending::Fail) => Err(io::Error::other("the disk is full")),
            Ok(Ending::Panic) => panic!("scripted"),
            Err(_) => std::future::pending().await,
        }
    }

    async fn wake_up(&mut self) {
        self.wake.notified().await;
    }

    async fn finish(&mut self) {
        self.finished.notify_one();
    }
}

/// The test's side of a running [`Scripted`] task.
struct Script {
    handle: TaskHandle,
    began: mpsc::Receiver<Iteration>,
    wake: Arc<Notify>,
    finished: Arc<Notify>,
}

impl Script {
    fn start(runner: &Runner, spec: TaskSpec) -> Self {
        let (sender, began) = mpsc::channel(100);
        let wake = Arc::new(Notify::new());
        let finished = Arc::new(Notify::new());
        let task =
            Scripted { spec, iterations: 0, began: sender, wake: Arc::clone(&wake), finished: Arc::clone(&finished) };
        Self { handle: runner.start(move || task.clone()), began, wake, finished }
    }

    async fn next(&mut self) -> Iteration {
        tokio::time::timeout(DEADLINE, self.began.recv()).await.expect("no iteration began").unwrap()
    }

    async fn step(&mut self, ending: Ending) -> Option<StepOutcome> {
        let outcome = self.handle.request_step();
        self.next().await.end(ending);
        outcome.await.ok()
    }

    async fn assert_waiting(&mut self) {
        settle().await;
        assert!(self.began.is_empty(), "an iteration began");
    }
}

/// Lets the other tasks of the test's single thread run until they wait.
async fn settle() {
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }
}

/// A task that runs only on request.
fn on_request() -> TaskSpec {
    TaskSpec { first_delay: Some(NEVER), ..TaskSpec::new("tested", NEVER, "cannot test") }
}

fn at_once() -> TaskSpec {
    TaskSpec { first_delay: None, ..on_request() }
}

/// Returns a supervisor, and the names of the loops that it has restarted.
fn observed_loops() -> (Loops, Arc<Mutex<Vec<&'static str>>>) {
    let restarted = Arc::new(Mutex::new(Vec::new()));
    let observed = Arc::clone(&restarted);
    (Loops::new(Arc::new(move |name| observed.lock().push(name))), restarted)
}

#[tokio::test]
async fn the_outcome_of_an_iteration_selects_the_wait() {
    let short = Duration::from_millis(1);
    let cases = [
        (TaskSpec { interval: short, ..at_once() }, IDLE),
        (TaskSpec { retry_after: short, ..at_once() }, Ending::Fail),
        (at_once(), Ending::Return(NextRun::After(short))),
        (at_once(), Ending::Return(NextRun::Now)),
    ];
    for (spec, ending) in cases {
        let mut script = Script::start(&Runner::default(), spec);
        script.next().await.end(ending);
        assert_eq!(script.next().await.number, 2);
    }
}

#[tokio::test]
async fn a_wake_up_ends_the_wait_even_if_it_came_during_the_iteration() {
    let mut script = Script::start(&Runner::default(), on_request());
    script.assert_waiting().await;
    script.wake.notify_one();
    let running = script.next().await;
    script.wake.notify_one();
    running.end(IDLE);
    script.next().await.end(IDLE);
    script.assert_waiting().await;
}

#[tokio::test]
async fn a_step_waits_for_a_new_iteration_and_for_its_remaining_work() {
    let mut script = Script::start(&Runner::default(), at_once());
    let earlier = script.next().await;
    let handle = script.handle.clone();
    let mut step = handle.request_step();
    assert_eq!((&mut step).now_or_never(), None);
    earlier.end(IDLE);
    script.next().await.end(Ending::Return(NextRun::Now));
    let last = script.next().await;
    assert_eq!((&mut step).now_or_never(), None);
    last.end(IDLE);
    assert_eq!(step.await, Ok(StepOutcome::Succeeded));
    script.assert_waiting().await;
    assert!(!crate::crash::is_watched());
}

#[tokio::test]
async fn an_overridden_interval_applies_to_a_wait_that_has_begun() {
    let mut script = Script::start(&Runner::default(), on_request());
    script.assert_waiting().await;
    script.handle.set_interval(Duration::ZERO);
    let running = script.next().await;
    script.handle.set_interval(NEVER);
    running.end(Ending::Return(NextRun::After(Duration::ZERO)));
    script.assert_waiting().await;
}

#[tokio::test]
async fn a_failure_is_reported_until_the_task_succeeds_or_stops() {
    let runner = Runner::default();
    let term = runner.child_token();
    let mut reported = Script::start(&runner.until(term.clone()), TaskSpec { loop_name: "shared", ..on_request() });
    let mut sibling = Script::start(&runner, TaskSpec { name: "sibling", loop_name: "shared", ..on_request() });
    let mut logged = Script::start(&runner, TaskSpec { on_failure: OnFailure::LogOnly, ..on_request() });
    assert_eq!(reported.step(Ending::Fail).await, Some(StepOutcome::Failed("the disk is full".into())));
    sibling.step(IDLE).await;
    logged.step(Ending::Fail).await;
    assert_eq!(runner.failing(), ["shared"]);
    reported.step(IDLE).await;
    assert!(runner.failing().is_empty());

    reported.step(Ending::Fail).await;
    term.cancel();
    assert_eq!(reported.handle.request_step().await.ok(), None);
    assert!(runner.failing().is_empty());
    assert_eq!(sibling.step(IDLE).await, Some(StepOutcome::Succeeded));
}

#[tokio::test]
async fn any_loop_without_a_success_for_ten_minutes_is_reported_unless_an_outage_explains_it() {
    let runner = Runner::default();
    let stop = CancellationToken::new();
    let begin = |progress: LoopProgress| {
        let (runner, stop) = (runner.clone(), stop.clone());
        let start = std::time::Instant::now();
        for minute in [0, 5, 10] {
            assert!(runner.failing().is_empty());
            progress.record_result(false, start + Duration::from_mins(minute));
        }
        assert_eq!(runner.failing(), ["sweep"]);
        runner.excuse_failures();
        assert!(runner.failing().is_empty());
        async move { stop.cancel() }
    };
    runner.loops.keep("sweep", None, stop.clone(), begin).await;
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn only_the_first_of_consecutive_failures_is_logged() {
    let log = Log::default();
    let writer = log.clone();
    // The subscriber is global, because other tests could otherwise cache that nobody wants this message.
    tracing_subscriber::fmt().with_writer(move || writer.clone()).init();
    let mut script = Script::start(&Runner::default(), TaskSpec { failure_message: "cannot log", ..on_request() });
    for ending in [Ending::Fail, Ending::Fail, Ending::Fail, IDLE, Ending::Fail] {
        script.step(ending).await;
    }
    let text = String::from_utf8(log.0.lock().clone()).unwrap();
    let lines: Vec<&str> = text.lines().filter(|line| line.contains("cannot log; retrying")).collect();
    assert_eq!(lines.len(), 2, "{text}");
    assert!(lines[0].contains("the disk is full"), "{text}");
}

#[tokio::test]
async fn a_panic_restarts_only_that_task_and_is_reported_under_its_loop() {
    let (loops, restarted) = observed_loops();
    let runner = Runner::new(loops.clone());
    let mut script = Script::start(&runner, TaskSpec { loop_name: "shared", ..on_request() });
    assert_eq!(script.step(Ending::Panic).await, None);
    let mut sibling = Script::start(&runner, TaskSpec { name: "sibling", loop_name: "shared", ..on_request() });
    sibling.step(IDLE).await;
    settle().await;
    assert_eq!(loops.down(), [("shared", "it panicked: scripted".to_owned())]);
    script.wake.notify_one();
    assert_eq!(script.next().await.number, 1);
    assert_eq!(*restarted.lock(), ["shared"]);
    assert!(loops.down().is_empty());
}

#[tokio::test]
async fn a_stalled_iteration_is_aborted_but_a_long_wait_is_not() {
    let (loops, restarted) = observed_loops();
    let runner = Runner::new(loops);
    let on_stall = OnStall::Restart(Duration::from_millis(1));
    let _waiting = Script::start(&runner, TaskSpec { on_stall: on_stall.clone(), ..on_request() });
    let mut script = Script::start(&runner, TaskSpec { name: "stalls", loop_name: "stalls", on_stall, ..at_once() });
    let stalled = script.next().await;
    assert_eq!(script.next().await.number, 1);
    assert!(stalled.ending.is_closed());
    assert_eq!(*restarted.lock(), ["stalls"]);
}

#[tokio::test]
async fn an_overdue_iteration_is_reported_and_may_finish() {
    let runner = Runner::default();
    let mut patient = Script::start(&runner, TaskSpec { on_stall: OnStall::Report(NEVER), ..at_once() });
    let _within_limit = patient.next().await;
    let on_stall = OnStall::Report(Duration::ZERO);
    let mut script = Script::start(&runner, TaskSpec { loop_name: "slow", on_stall, ..at_once() });
    let slow = script.next().await;
    eventually(DEADLINE, async || (runner.overdue() == ["slow"]).then_some(())).await;
    slow.end(IDLE);
    script.assert_waiting().await;
    assert!(runner.overdue().is_empty());
}

#[tokio::test]
async fn an_exported_age_includes_the_wait_only_on_request() {
    let liveness = Liveness::default();
    let runner = Runner::default();
    let aging = || Vec::from_iter(liveness.ages().iter().filter(|age| !age.age.is_zero()).map(|age| age.name));
    let on_stall = OnStall::ExportAge(liveness.of("always"));
    let mut always = Script::start(&runner, TaskSpec { on_stall, ..at_once() });
    let on_stall = OnStall::ExportIterationAge(liveness.of("iteration"));
    let mut iteration = Script::start(&runner, TaskSpec { on_stall, ..at_once() });
    let running = [always.next().await, iteration.next().await];
    eventually(DEADLINE, async || (aging() == ["always", "iteration"]).then_some(())).await;
    for iteration in running {
        iteration.end(IDLE);
    }
    settle().await;
    assert_eq!(aging(), ["always"]);
    runner.stop().await;
    assert!(aging().is_empty());
}

#[tokio::test]
async fn a_stop_cancels_an_iteration_and_lets_the_task_clean_up() {
    for on_stop in [OnStop::Cancel, OnStop::FinishWithin(Duration::from_millis(1))] {
        let runner = Runner::default();
        let mut script = Script::start(&runner, TaskSpec { on_stop, ..at_once() });
        let running = script.next().await;
        runner.stop().await;
        assert!(running.ending.is_closed());
        assert!(script.finished.notified().now_or_never().is_some());
        assert_eq!(script.handle.request_step().await.ok(), None);
    }
}

#[tokio::test]
async fn a_stop_waits_for_an_iteration_that_must_finish_and_starts_no_other() {
    for on_stop in [OnStop::Finish, OnStop::FinishWithin(DEADLINE)] {
        let runner = Runner::default();
        let mut script = Script::start(&runner, TaskSpec { on_stop, ..at_once() });
        let running = script.next().await;
        runner.begin_stop();
        settle().await;
        assert!(runner.stop().now_or_never().is_none());
        running.end(Ending::Return(NextRun::Now));
        runner.stop().await;
        assert!(script.began.is_empty());
    }
}

#[tokio::test]
#[should_panic(expected = "in a subtask")]
async fn the_panic_of_a_subtask_continues_in_its_task() {
    let mut subtasks = JoinSet::new();
    subtasks.spawn(async { panic!("in a subtask") });
    let _: Option<()> = subtasks.join_next().await.and_then(resume_panic);
}
