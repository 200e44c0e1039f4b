//! A running Git process with its pipes and process group. [`super::command`] builds the commands.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::process::{self, ExitStatus};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};

use super::spawn::Spawned;

/// The most bytes of standard error to keep. The first lines are the most informative.
pub(super) const STDERR_BYTES_MAX: usize = 16 * 1024;
const STDERR_SETTLE: Duration = Duration::from_millis(200);

/// The effect of dropping a process handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dropped {
    Kill,
    Leave,
}

#[derive(Debug)]
enum Leader {
    Child(Box<Child>),
    Spawned(Spawned),
}

/// A running git with its pipes, leader of a process group of its own.
#[derive(Debug)]
pub struct GitProcess {
    leader: Leader,
    group: ProcessGroup,
    dropped: Dropped,
    pub stdin: Option<ChildStdin>,
    pub stdout: Option<ChildStdout>,
    pub stderr: Option<StderrHead>,
}

impl GitProcess {
    pub(super) fn start(mut command: Command, dropped: Dropped) -> io::Result<Self> {
        let mut child = command.process_group(0).kill_on_drop(dropped == Dropped::Kill).spawn()?;
        let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(Self {
            group: ProcessGroup(Arc::new(Mutex::new(pid))),
            dropped,
            stdin: child.stdin.take(),
            stdout: child.stdout.take(),
            stderr: child.stderr.take().map(|pipe| StderrHead { pipe: Some(pipe), head: Vec::new() }),
            leader: Leader::Child(Box::new(child)),
        })
    }

    /// Starts a process that inherits `locks`, has all three pipes, and outlives its handle. See [`Spawned::start`].
    pub(super) fn start_holding(command: &Command, arg0: &OsStr, locks: Vec<OwnedFd>) -> io::Result<Self> {
        let (input, stdin) = io::pipe()?;
        let (stdout, output) = io::pipe()?;
        let (stderr, errors) = io::pipe()?;
        let stdin = ChildStdin::from_std(process::ChildStdin::from(OwnedFd::from(stdin)))?;
        let stdout = ChildStdout::from_std(process::ChildStdout::from(OwnedFd::from(stdout)))?;
        let stderr = ChildStderr::from_std(process::ChildStderr::from(OwnedFd::from(stderr)))?;
        let mut descriptors: Vec<OwnedFd> = vec![input.into(), output.into(), errors.into()];
        descriptors.extend(locks);
        let spawned = Spawned::start(command.as_std(), arg0, &descriptors)?;
        Ok(Self {
            group: ProcessGroup(Arc::new(Mutex::new(Some(spawned.pid)))),
            dropped: Dropped::Leave,
            stdin: Some(stdin),
            stdout: Some(stdout),
            stderr: Some(StderrHead { pipe: Some(stderr), head: Vec::new() }),
            leader: Leader::Spawned(spawned),
        })
    }

    /// Waits for the leader's end. May be cancelled and called again.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = match &mut self.leader {
            Leader::Child(child) => child.wait().await,
            Leader::Spawned(spawned) => spawned.wait().await,
        };
        self.group.forget();
        status
    }

    /// A handle for signals that works while the process itself is borrowed.
    pub fn group(&self) -> ProcessGroup {
        self.group.clone()
    }
}

impl Drop for GitProcess {
    fn drop(&mut self) {
        if self.dropped == Dropped::Kill {
            self.group.signal(Signal::KILL);
        }
    }
}

/// Signals Git and its children, until Git is reaped and its pid can be reused.
#[derive(Clone, Debug)]
pub struct ProcessGroup(Arc<Mutex<Option<Pid>>>);

impl ProcessGroup {
    /// Does nothing if the process has exited.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = *self.0.lock() {
            let _ = kill_process_group(pid, signal);
        }
    }

    fn forget(&self) {
        *self.0.lock() = None;
    }
}

/// The start of a process's standard error.
#[derive(Debug)]
pub struct StderrHead {
    pipe: Option<ChildStderr>,
    head: Vec<u8>,
}

impl StderrHead {
    /// Keeps reading so that the process never blocks on the pipe. Never returns; poll it alongside other work.
    pub async fn drain(&mut self) -> Infallible {
        self.read_to_end().await;
        std::future::pending().await
    }

    /// Reads what is left after the process ended, but does not wait for a descendant that keeps the pipe open.
    pub async fn settle(&mut self) {
        let _ = tokio::time::timeout(STDERR_SETTLE, self.read_to_end()).await;
    }

    async fn read_to_end(&mut self) {
        while let Some(pipe) = &mut self.pipe {
            let mut buffer = [0; 4096];
            match pipe.read(&mut buffer).await {
                Ok(read @ 1..) => {
                    let room = STDERR_BYTES_MAX.saturating_sub(self.head.len());
                    self.head.extend_from_slice(&buffer[..read.min(room)]);
                }
                _ => self.pipe = None,
            }
        }
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.head).trim().to_owned()
    }
}
