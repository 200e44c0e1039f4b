//! Acts as the init of a container that has none. Process 1 inherits every orphan, such as the helpers of a killed git,
//! and each stays a zombie until process 1 reaps it.
//!
//! A service cannot do that itself, because waiting for any child would also take the results of its own children. So
//! process 1 starts the service as a second process, forwards signals to it, and reaps all others.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

use futures_util::StreamExt as _;
use futures_util::stream::{self, select_all};
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

use crate::cli::commands::Command;
use crate::cli::output::CliError;

const HANDLED: [Signal; 5] = [Signal::CHILD, Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
/// As in a shell, a process that a signal has ended reports this plus the signal's number.
const SIGNAL_EXIT_BASE: i32 = 128;

/// Whether this is process 1, and the command runs for long enough to collect zombies.
pub(super) fn is_needed(command: &Command) -> bool {
    is_service(command) && getpid().is_init()
}

/// Whether the command runs unattended until it is stopped.
pub(super) fn is_service(command: &Command) -> bool {
    match command {
        Command::Serve(_) | Command::Worker(_) => true,
        Command::Receive(args) => args.command.is_none(),
        _ => false,
    }
}

/// Runs this command line in a child process, and returns its exit code.
pub(super) fn run() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.and_then(|runtime| runtime.block_on(supervise())).unwrap_or_else(|error| {
        let advice = "Start the container with an init, for example with docker run --init.";
        CliError::new(format!("Cannot run as process 1: {error}."), advice).report()
    })
}

async fn supervise() -> io::Result<ExitCode> {
    let mut streams = Vec::new();
    for handled in HANDLED {
        let mut received = signal(SignalKind::from_raw(handled.as_raw()))?;
        streams.push(stream::poll_fn(move |context| received.poll_recv(context)).map(move |()| handled));
    }
    let mut signals = select_all(streams);
    let service = start_service()?;
    while let Some(received) = signals.next().await {
        if received != Signal::CHILD {
            kill_process(service, received)?;
        }
        while let Some((ended, status)) = wait(WaitOptions::NOHANG)? {
            if ended == service {
                return Ok(exit_code(status));
            }
        }
    }
    Err(io::Error::other("signals are no longer delivered"))
}

#[expect(clippy::disallowed_methods, reason = "process 1 starts the service")]
fn start_service() -> io::Result<Pid> {
    let mut command = std::process::Command::new(std::env::current_exe()?);
    // In this process group, it would get a terminal's Ctrl-C twice, and a second signal cuts the shutdown short.
    command.args(std::env::args_os().skip(1)).process_group(0);
    command.spawn().map(|child| Pid::from_child(&child))
}

fn exit_code(status: WaitStatus) -> ExitCode {
    let code = status.exit_status().or(status.terminating_signal().map(|number| SIGNAL_EXIT_BASE + number));
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}
