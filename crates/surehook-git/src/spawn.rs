//! Starts a process that inherits descriptors, without copying this process.
//!
//! The standard library can pass on descriptors only after a full fork. That copies the page tables, and then makes every
//! page that this process writes fault once, which together takes more time than Git needs to start.

use std::ffi::{CString, OsStr};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};
use std::sync::LazyLock;

use nix::spawn::{PosixSpawnAttr, PosixSpawnFileActions, PosixSpawnFlags, posix_spawn};
use nix::sys::signal::{SigSet, Signal::SIGPIPE};
use parking_lot::Mutex;
use rustix::process::{Pid, PidfdFlags, Signal, WaitOptions, getpid, kill_process_group, pidfd_open, waitpid};
use tokio::net::unix::pipe::Receiver;

/// Linux has `pidfd_open` since 5.3, and a container may forbid it.
pub(super) static IS_SUPPORTED: LazyLock<bool> = LazyLock::new(|| pidfd_open(getpid(), PidfdFlags::empty()).is_ok());
/// Processes whose handle was dropped before they exited. The next start reaps them.
static ORPHANS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// The leader of a new process group. Dropping it leaves the process running.
#[derive(Debug)]
pub(super) struct Spawned {
    pub(super) pid: Pid,
    /// Tokio's pipe type can wait on any readable descriptor.
    exited: Receiver,
    status: Option<ExitStatus>,
}

impl Spawned {
    /// Uses only the program, the arguments and the explicit environment of `command`. The first three `descriptors`
    /// become the standard streams. The working directory is inherited and may no longer exist, which is harmless
    /// for `git receive-pack`: it enters the repository before it reads anything.
    pub(super) fn start(command: &Command, arg0: &OsStr, descriptors: &[OwnedFd]) -> io::Result<Self> {
        ORPHANS.lock().retain(|pid| matches!(waitpid(Some(*pid), WaitOptions::NOHANG), Ok(None)));
        let arguments = [arg0].into_iter().chain(command.get_args()).map(|argument| CString::new(argument.as_bytes()));
        let arguments = arguments.collect::<Result<Vec<_>, _>>()?;
        let variables = command.get_envs().filter_map(|(name, value)| Some([name.as_bytes(), value?.as_bytes()]));
        let variables = variables.map(|pair| CString::new(pair.join(&b'='))).collect::<Result<Vec<_>, _>>()?;

        let mut actions = PosixSpawnFileActions::init()?;
        // These numbers overwrite no descriptor that is yet to be copied.
        let unused = descriptors.iter().map(OwnedFd::as_raw_fd).max().unwrap_or_default() + 1;
        for (descriptor, target) in descriptors.iter().zip((0..3).chain(unused..)) {
            actions.add_dup2(descriptor.as_raw_fd(), target)?;
        }
        let mut attributes = PosixSpawnAttr::init()?;
        attributes.set_flags(PosixSpawnFlags::POSIX_SPAWN_SETPGROUP | PosixSpawnFlags::POSIX_SPAWN_SETSIGDEF)?;
        // Rust programs ignore this signal, which Git would inherit.
        attributes.set_sigdefault(&SigSet::from(SIGPIPE))?;

        let pid = posix_spawn(command.get_program(), &actions, &attributes, &arguments, &variables)?;
        let pid = Pid::from_raw(pid.as_raw()).ok_or(io::ErrorKind::InvalidData)?;
        let pidfd = pidfd_open(pid, PidfdFlags::empty()).map_err(io::Error::from);
        let exited = pidfd.and_then(Receiver::from_owned_fd_unchecked).inspect_err(|_| {
            let _ = kill_process_group(pid, Signal::KILL);
            ORPHANS.lock().push(pid);
        })?;
        Ok(Self { pid, exited, status: None })
    }

    /// May be cancelled and called again.
    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.status {
                return Ok(status);
            }
            self.exited.readable().await?;
            let reap =
                || waitpid(Some(self.pid), WaitOptions::NOHANG)?.ok_or(io::Error::from(io::ErrorKind::WouldBlock));
            match self.exited.try_io(reap) {
                Ok((_, status)) => self.status = Some(ExitStatus::from_raw(status.as_raw())),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for Spawned {
    fn drop(&mut self) {
        ORPHANS.lock().extend(self.status.is_none().then_some(self.pid));
    }
}
