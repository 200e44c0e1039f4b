//! Claims queued builds, starts their runners and records their outcomes.
//!
//! A build is monitored only through its lock, so a restarted receiver can adopt it. While the lock is held, the
//! supervisor waits. Once it is free, the supervisor records the result, or restarts the build if there is none.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_runtime::DatabaseError;
use surehook_runtime::crash::point;
use tokio::process::Child;
use tokio::task::JoinSet;

use super::Shared;
use super::directory::{BuildDirectory, Locking, RunResult};
use super::push::Push;
use super::runner;
use crate::store::{self, BuildOutcome, Changed, Exit, RunningBuild};

/// A build that loses this many runners is abandoned, because it may be killing them.
const ATTEMPTS_MAX: i32 = 5;
/// How often the queue is polled without a notification.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often an adopted runner's lock is polled.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often to check for unmonitored builds. A claim that timed out may still commit much later.
const ADOPT_EVERY: Duration = Duration::from_secs(10);
/// The delay before retrying a failed system call or statement.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest time that one statement may take.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until shutdown; then returns at once and leaves the runners running.
pub(super) async fn supervise(shared: Arc<Shared>) {
    let mut monitored = HashSet::new();
    let mut tasks: JoinSet<i64> = JoinSet::new();
    let mut adoption_due = true;
    let mut adopted_at = Instant::now();
    while !shared.shutdown.is_cancelled() {
        // Register before polling, so that a build queued meanwhile is not missed.
        let queued = shared.queued.notified();
        if adoption_due || adopted_at.elapsed() > ADOPT_EVERY {
            adoption_due = adopt(&shared, &mut monitored, &mut tasks).await.is_err();
            adopted_at = Instant::now();
        }
        while !adoption_due && tasks.len() < shared.jobs && !shared.shutdown.is_cancelled() {
            match claim(&shared).await {
                Claim::Taken(build) => {
                    point("run.taken");
                    monitored.insert(build.build_id);
                    tasks.spawn(monitor(Arc::clone(&shared), build, Begin::Start));
                }
                Claim::NothingToTake => break,
                // The claim may have committed although its response was lost.
                Claim::Unknown => adoption_due = true,
            }
        }
        tokio::select! {
            () = shared.shutdown.cancelled() => {}
            () = queued => {}
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            Some(ended) = tasks.join_next() => match ended {
                Ok(build_id) => {
                    monitored.remove(&build_id);
                }
                Err(error) => {
                    // The affected build is unknown, so adopt all of them again.
                    tracing::error!(%error, "a build monitor panicked; adopting running builds again");
                    tasks.shutdown().await;
                    monitored.clear();
                    adoption_due = true;
                }
            },
        }
    }
    while tasks.join_next().await.is_some() {}
}

async fn adopt(
    shared: &Arc<Shared>,
    monitored: &mut HashSet<i64>,
    tasks: &mut JoinSet<i64>,
) -> Result<(), DatabaseError> {
    let query = tokio::time::timeout(STATEMENT_TIMEOUT, store::running(&shared.database, shared.receiver_id));
    let builds = match query.await {
        Ok(Ok(builds)) => builds,
        Ok(Err(error)) => {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot list running builds; will retry");
            return Err(error);
        }
        Err(_) => return Err(DatabaseError::Unsuitable("a database query timed out".into())),
    };
    for build in builds {
        if monitored.insert(build.build_id) {
            tracing::info!(build_id = build.build_id, attempt = build.attempt, "adopting a running build");
            tasks.spawn(monitor(Arc::clone(shared), build, Begin::Adopt));
        }
    }
    Ok(())
}

enum Claim {
    Taken(RunningBuild),
    NothingToTake,
    Unknown,
}

async fn claim(shared: &Shared) -> Claim {
    let claim = store::claim(&shared.database, shared.receiver_id, &shared.builds);
    match tokio::time::timeout(STATEMENT_TIMEOUT, claim).await {
        Ok(Ok(Some(build))) => Claim::Taken(build),
        Ok(Ok(None)) => Claim::NothingToTake,
        Ok(Err(error)) => {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot claim a build; will retry");
            Claim::Unknown
        }
        Err(_) => {
            tracing::warn!("a database query timed out");
            Claim::Unknown
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Begin {
    /// Claimed just now: no runner was started yet.
    Start,
    /// A runner may already exist.
    Adopt,
}

/// Monitors a build until it finishes or the receiver shuts down, and returns its number.
async fn monitor(shared: Arc<Shared>, mut build: RunningBuild, begin: Begin) -> i64 {
    let directory = BuildDirectory::new(shared.builds.join(build.build_id.to_string()));
    let mut child = None;
    let mut start = begin == Begin::Start;
    while let Some(lock) = wait_for_lock(&shared, &directory, child.take()).await {
        if !start {
            match directory.read_result(build.run_key) {
                Ok(Some((result, ended_ago))) => {
                    point("run.result_found");
                    record_end(&shared, &build, result, ended_ago).await;
                    break;
                }
                Ok(None) => match handle_missing_result(&shared, &mut build).await {
                    Next::Start => start = true,
                    Next::Leave => break,
                },
                Err(error) => {
                    tracing::warn!(build_id = build.build_id, %error, "cannot read a build's result; will retry");
                    pause(&shared, PAUSE).await;
                    continue;
                }
            }
        }
        match start_runner(&shared, &build, &directory, lock).await {
            Ok(started) => {
                tracing::info!(build_id = build.build_id, attempt = build.attempt, "build started");
                point("run.started");
                shared.notify_reporter();
                child = Some(started);
                start = false;
            }
            Err(error) => {
                tracing::error!(build_id = build.build_id, %error, "cannot start a build; will retry");
                pause(&shared, PAUSE).await;
            }
        }
    }
    build.build_id
}

/// Waits for the runner to exit and takes its lock. Returns `None` at shutdown.
async fn wait_for_lock(shared: &Shared, directory: &BuildDirectory, child: Option<Child>) -> Option<std::fs::File> {
    if let Some(mut child) = child {
        tokio::select! {
            _ = child.wait() => {}
            () = shared.shutdown.cancelled() => return None,
        }
    }
    while !shared.shutdown.is_cancelled() {
        match directory.lock() {
            Ok(Locking::Held(lock)) => return Some(lock),
            Ok(Locking::HeldByOther) => pause(shared, LOCK_POLL_INTERVAL).await,
            Err(error) => {
                tracing::error!(folder = %directory.path().display(), %error, "cannot lock a build's directory");
                pause(shared, PAUSE).await;
            }
        }
    }
    None
}

async fn start_runner(
    shared: &Arc<Shared>,
    build: &RunningBuild,
    directory: &BuildDirectory,
    lock: std::fs::File,
) -> std::io::Result<Child> {
    let mut environment = match Push::parse(&build.payload) {
        Ok(push) => push.environment(),
        // It could be parsed when it was recorded, so another version of this program recorded it.
        Err(error) => {
            tracing::error!(build_id = build.build_id, %error, "cannot derive a build's environment variables");
            Vec::new()
        }
    };
    environment.extend([
        ("SUREHOOK_WEBHOOK_ID", build.webhook_id.clone().into()),
        ("SUREHOOK_BUILD", build.build_id.to_string().into()),
        ("SUREHOOK_BUILD_FOLDER", directory.work().into()),
        ("SUREHOOK_ATTEMPT", build.attempt.to_string().into()),
    ]);
    let shared = Arc::clone(shared);
    let build = build.clone();
    let directory = directory.clone();
    let started = surehook_core::blocking::run(move || {
        let start = runner::Start {
            directory: &directory,
            run_key: build.run_key,
            attempt: build.attempt,
            payload: &build.payload,
            environment,
            withheld_variables: &shared.withheld_variables,
            exec: &shared.exec,
            timeout: shared.timeout,
            log_bytes_max: shared.log_bytes_max,
        };
        runner::start(&shared.runner, start, lock)
    });
    started.await?
}

enum Next {
    Start,
    Leave,
}

/// Handles a runner that exited without a result: restarts the build, up to the attempt limit.
async fn handle_missing_result(shared: &Shared, build: &mut RunningBuild) -> Next {
    if build.attempt >= ATTEMPTS_MAX {
        tracing::error!(build_id = build.build_id, "build lost: its runner died {ATTEMPTS_MAX} times");
        let note = format!("abandoned after its runner exited without a result {ATTEMPTS_MAX} times");
        retry_statement(shared, || store::lose(&shared.database, build.build_id, &note)).await;
        return Next::Leave;
    }
    // Back off, in case the cause is temporary.
    pause(shared, PAUSE * (1 << (build.attempt - 1).clamp(0, 4))).await;
    let attempt = build.attempt + 1;
    tracing::warn!(build_id = build.build_id, attempt, "a runner exited without a result; restarting the build");
    match retry_statement(shared, || store::run_again(&shared.database, build.build_id, attempt)).await {
        Some(Changed::Done) => {
            build.attempt = attempt;
            Next::Start
        }
        Some(Changed::NotRunning) | None => Next::Leave,
    }
}

async fn record_end(shared: &Shared, build: &RunningBuild, result: RunResult, ended_ago: Duration) {
    let exit = match (result.exit_code, result.exit_signal) {
        (Some(code), _) => Exit::Code(code),
        (None, signal) => Exit::Signal(signal.unwrap_or_default()),
    };
    tracing::info!(
        build_id = build.build_id,
        exit_code = result.exit_code,
        exit_signal = result.exit_signal,
        duration_ms = result.duration_ms,
        "build finished"
    );
    let outcome = BuildOutcome {
        exit,
        timed_out: result.timed_out,
        duration: Duration::from_millis(result.duration_ms),
        ended_ago,
        note: result.note,
    };
    retry_statement(shared, || store::finish(&shared.database, build.build_id, &outcome)).await;
    point("run.recorded");
    shared.notify_reporter();
}

/// Retries a statement until it succeeds. Returns `None` at shutdown; the next start repeats the work.
pub(super) async fn retry_statement<T, F>(shared: &Shared, mut statement: impl FnMut() -> F) -> Option<T>
where
    F: Future<Output = Result<T, DatabaseError>>,
{
    while !shared.shutdown.is_cancelled() {
        match tokio::time::timeout(STATEMENT_TIMEOUT, statement()).await {
            Ok(Ok(done)) => return Some(done),
            Ok(Err(error)) => {
                tracing::warn!(error = &error as &dyn std::error::Error, "cannot update a build; will retry");
            }
            Err(_) => tracing::warn!("a database query timed out"),
        }
        pause(shared, PAUSE).await;
    }
    None
}

async fn pause(shared: &Shared, duration: Duration) {
    shared.shutdown.run_until_cancelled(tokio::time::sleep(duration)).await;
}
