//! Runs one build's command under a separate process, the runner, which outlives the receiver.
//!
//! The lock on the build's directory shows whether a runner is alive. The receiver takes it *before* starting the
//! runner and passes it as standard input, so it is never free while a build runs. The command gets a different
//! standard input, so processes that it leaves behind do not hold the lock.
#![expect(clippy::disallowed_methods, reason = "starts build processes")]

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::PathBuf;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use surehook_runtime::crash::point;
use uuid::Uuid;

use super::directory::{BuildDirectory, RunResult};
use super::leftovers::{self, RUN_KEY};

/// The time between SIGTERM and SIGKILL.
const TERMINATE_GRACE: Duration = Duration::from_secs(10);
/// How often the log's size is checked.
const LOG_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay between attempts to write the result to a full disk.
const RESULT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// See [`await_possible_shutdown`].
const SHUTDOWN_WAIT: Duration = Duration::from_millis(500);

/// How the receiver starts a runner: a program that calls [`main`] with [`RunnerArgs`] parsed from what follows
/// `arguments`.
#[derive(Clone, Debug)]
pub struct RunnerCommand {
    /// The program, normally this one.
    pub program: PathBuf,
    /// Arguments that precede the runner's own.
    pub arguments: Vec<OsString>,
}

impl RunnerCommand {
    /// `program receive-runner …`
    pub fn new(program: impl Into<PathBuf>) -> Self {
        Self { program: program.into(), arguments: vec!["receive-runner".into()] }
    }

    /// This program.
    pub fn current_exe() -> io::Result<Self> {
        Ok(Self::new(std::env::current_exe()?))
    }
}

/// The arguments of the hidden subcommand `receive-runner`.
#[derive(Clone, Debug, clap::Args)]
pub struct RunnerArgs {
    /// The directory of the build.
    #[arg(long = "folder")]
    directory: PathBuf,
    /// Identifies the build in its result.
    #[arg(long)]
    run_key: Uuid,
    /// The attempt number, starting at 1.
    #[arg(long)]
    attempt: i32,
    /// Terminate the command after this many milliseconds.
    #[arg(long)]
    timeout_ms: Option<u64>,
    /// Terminate the command when its log exceeds this size.
    #[arg(long)]
    log_bytes_max: u64,
    /// The command for `sh -c`.
    #[arg(long)]
    exec: OsString,
}

/// The inputs of one build attempt.
#[derive(Debug)]
pub(super) struct Start<'b> {
    pub(super) directory: &'b BuildDirectory,
    pub(super) run_key: Uuid,
    pub(super) attempt: i32,
    pub(super) payload: &'b [u8],
    pub(super) environment: Vec<(&'static str, OsString)>,
    pub(super) withheld_variables: &'b [OsString],
    pub(super) exec: &'b OsStr,
    pub(super) timeout: Option<Duration>,
    pub(super) log_bytes_max: u64,
}

/// Starts a runner, which inherits the lock. After an error nothing is running and the lock is free.
///
/// The command inherits the receiver's environment, except the withheld variables.
pub(super) fn start(runner: &RunnerCommand, start: Start<'_>, lock: File) -> io::Result<tokio::process::Child> {
    if start.attempt > 1 {
        leftovers::kill_all(start.run_key);
    }
    let log = start.directory.prepare(start.attempt, start.payload)?;
    let mut command = Command::new(&runner.program);
    command.args(&runner.arguments);
    command.arg("--folder").arg(start.directory.path());
    command.arg(format!("--run-key={}", start.run_key)).arg(format!("--attempt={}", start.attempt));
    if let Some(timeout) = start.timeout {
        command.arg(format!("--timeout-ms={}", timeout.as_millis()));
    }
    let mut exec = OsString::from("--exec=");
    exec.push(start.exec);
    command.arg(format!("--log-bytes-max={}", start.log_bytes_max)).arg(exec);
    for name in start.withheld_variables {
        command.env_remove(name);
    }
    command.envs(start.environment).env(RUN_KEY, start.run_key.to_string());
    command.stdin(Stdio::from(lock)).stdout(log.try_clone()?).stderr(log);
    tokio::process::Command::from(command).spawn()
}

/// The runner's entry point: runs the command and writes its result. Errors go to standard error, which is the build's
/// log. Success means that a result was written.
pub fn main(args: RunnerArgs) -> ExitCode {
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log_line(&format!("cannot run the build: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn run(args: &RunnerArgs) -> io::Result<()> {
    // A new session shields the build from the terminal's SIGHUP and Ctrl-C. This fails only in a session leader.
    let _ = rustix::process::setsid();
    let directory = BuildDirectory::new(&args.directory);
    require_lock(&directory)?;
    if args.attempt > 1 {
        log_line(&format!("attempt {}: the previous runner exited without a result", args.attempt));
    }
    point("runner.begun");
    let started_at = Instant::now();
    let mut result = RunResult {
        run_key: args.run_key,
        attempt: args.attempt,
        exit_code: None,
        exit_signal: None,
        timed_out: false,
        duration_ms: 0,
        note: None,
    };
    let mut command = Command::new("sh");
    command.arg("-c").arg(&args.exec).stdin(File::open(directory.payload())?).process_group(0);
    match command.spawn() {
        Ok(child) => {
            let end = supervise(child, args, &directory)?;
            result.exit_code = end.status.code();
            result.exit_signal = end.status.signal();
            result.timed_out = end.reason == Some(EndReason::Timeout);
            result.note = end.reason.map(|reason| reason.note(args));
        }
        Err(error) if error.kind() == ErrorKind::NotFound || error.kind() == ErrorKind::ArgumentListTooLong => {
            log_line(&format!("cannot start sh: {error}"));
            result.exit_code = Some(127);
            result.note = Some(format!("cannot start sh: {error}"));
        }
        // Other errors, such as a full process table, are temporary. Without a result the build runs again.
        Err(error) => return Err(error),
    }
    result.duration_ms = u64::try_from(started_at.elapsed().as_millis()).unwrap_or(u64::MAX);
    if result.note.is_none() {
        await_possible_shutdown(result.exit_signal);
    }
    point("runner.command_ended");
    // Wait for disk space, because without a result the build would run again.
    while let Err(error) = directory.write_result(&result) {
        if !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
            return Err(error);
        }
        std::thread::sleep(RESULT_RETRY_DELAY);
    }
    point("runner.result_left");
    Ok(())
}

/// Writes to the build's log. Errors are ignored, because the disk may be full.
fn log_line(message: &str) {
    let _ = writeln!(io::stderr(), "surehook: {message}");
}

/// Checks that standard input is the build's lock file, which rules out a runner started by hand.
fn require_lock(directory: &BuildDirectory) -> io::Result<()> {
    let given = rustix::fs::fstat(io::stdin().as_fd())?;
    let wanted = rustix::fs::stat(directory.lock_path())?;
    if (given.st_dev, given.st_ino) != (wanted.st_dev, wanted.st_ino) {
        return Err(io::Error::other("only `surehook receive` can start a runner"));
    }
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndReason {
    Timeout,
    LogTooLong,
}

impl EndReason {
    fn note(self, args: &RunnerArgs) -> String {
        match self {
            Self::Timeout => {
                format!(
                    "timed out after {} ms; for longer builds, raise --timeout of surehook receive",
                    args.timeout_ms.unwrap_or_default()
                )
            }
            Self::LogTooLong => format!("terminated because its log exceeded {} bytes", args.log_bytes_max),
        }
    }
}

struct End {
    status: ExitStatus,
    reason: Option<EndReason>,
}

/// Waits for the command, and terminates it if it exceeds the timeout or the log limit.
fn supervise(mut child: std::process::Child, args: &RunnerArgs, directory: &BuildDirectory) -> io::Result<End> {
    let group = Pid::from_child(&child);
    let deadline = args.timeout_ms.map(|timeout_ms| Instant::now() + Duration::from_millis(timeout_ms));
    let (ended, end) = mpsc::sync_channel(1);
    std::thread::scope(|scope| {
        scope.spawn(move || ended.send(child.wait()));
        let mut reason = None;
        let mut force_at: Option<Instant> = None;
        loop {
            let now = Instant::now();
            let next_poll = [deadline.filter(|_| reason.is_none()), force_at, Some(now + LOG_POLL_INTERVAL)];
            let wait = next_poll.into_iter().flatten().min().map_or(LOG_POLL_INTERVAL, |at| at.duration_since(now));
            match end.recv_timeout(wait) {
                Ok(status) => return Ok(End { status: status?, reason }),
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(io::Error::other("cannot wait for the command"));
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
            if force_at.is_some_and(|at| at <= Instant::now()) {
                leftovers::kill_all(args.run_key);
                let _ = rustix::process::kill_process_group(group, Signal::KILL);
                force_at = Some(Instant::now() + TERMINATE_GRACE);
            }
            if reason.is_none() {
                reason = if deadline.is_some_and(|at| at <= Instant::now()) {
                    Some(EndReason::Timeout)
                } else if std::fs::metadata(directory.log()).is_ok_and(|log| log.len() > args.log_bytes_max) {
                    Some(EndReason::LogTooLong)
                } else {
                    None
                };
                if let Some(reason) = reason {
                    let _ = rustix::process::kill_process_group(group, Signal::TERM);
                    log_line(&reason.note(args));
                    force_at = Some(Instant::now() + TERMINATE_GRACE);
                }
            }
        }
    })
}

/// A system shutdown signals the command and the runner at about the same time, and the interrupted build must run
/// again. So the runner waits briefly for its own signal before it records a signalled command as finished.
fn await_possible_shutdown(exit_signal: Option<i32>) {
    let from_outside = [Signal::TERM, Signal::KILL, Signal::HUP, Signal::INT, Signal::QUIT];
    if exit_signal.is_some_and(|number| from_outside.iter().any(|signal| signal.as_raw() == number)) {
        std::thread::sleep(SHUTDOWN_WAIT);
    }
}
