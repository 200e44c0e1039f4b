//! Runs the template engine in a child process whose memory and processor time the kernel limits.
//!
//! MiniJinja counts instructions, but one instruction can allocate or compute without limit, and a failed allocation or
//! a stack overflow aborts a process. One child serves all renderings in turn, so its limit is also their total.
//!
//! If the child dies, the job is repeated in a new one, because earlier jobs used up part of the limits. Checking sizes
//! inside the engine would mean rewriting every operator and filter with each MiniJinja release.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{DumpableBehavior, Resource, Rlimit, Signal, getrlimit, set_dumpable_behavior, setrlimit};
use surehook_core::blocking;
use surehook_core::config::timings::Timings;

use super::engine::Job;

/// Heap and stack together.
const MEMORY_MIB_MAX: u64 = 128;
/// Only a child that is not being scheduled takes this long.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(60);
/// The only argument of the child.
const ARGUMENT: &str = "template-sandbox";
/// Without a child, the engine needs this much stack, because it recurses once per link of a chain such as `a ~ b ~ c`.
const STACK_PER_SOURCE_BYTE: usize = 4096;
const STACK_BYTES_MIN: usize = 2 * 1024 * 1024;

/// Whether starting this program with [`ARGUMENT`] reaches [`enter`].
static IS_AVAILABLE: AtomicBool = AtomicBool::new(false);
static IDLE: Mutex<Option<Sandbox>> = Mutex::new(None);

/// Call this first in `main`. In the child, it serves the parent and returns the exit code.
pub fn enter() -> Option<ExitCode> {
    if std::env::args_os().skip(1).eq([ARGUMENT]) {
        return Some(if serve().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    IS_AVAILABLE.store(true, Ordering::Relaxed);
    None
}

/// Runs a job within the limits. A test, whose `main` does not call [`enter`], runs it without them.
pub(super) fn run(job: &Job<'_>) -> Result<String, String> {
    let outcome = if IS_AVAILABLE.load(Ordering::Relaxed) {
        blocking::in_place(|| run_in_child(job))
    } else {
        run_in_thread(job)
    };
    outcome.map_err(|cause| format!("{cause} (in {})", job.name))?
}

/// The job's own result, or why the engine gave none.
type Outcome = Result<Result<String, String>, String>;

fn run_in_child(job: &Job<'_>) -> Outcome {
    let mut request = serde_json::to_vec(job).map_err(cannot_start)?;
    request.push(b'\n');
    let mut idle = IDLE.lock();
    // Earlier jobs have used up part of a child's limits, so only a failure in a new one is due to this job.
    let (sandbox, result) = match idle.take().map(|used| used.exchange(&request)) {
        Some(Ok(done)) => done,
        _ => Sandbox::start().map_err(cannot_start)?.exchange(&request)?,
    };
    *idle = Some(sandbox);
    Ok(result)
}

fn run_in_thread(job: &Job<'_>) -> Outcome {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES_MIN + job.source.len() * STACK_PER_SOURCE_BYTE);
    std::thread::scope(|scope| {
        let running = thread.spawn_scoped(scope, || job.run()).map_err(cannot_start)?;
        running.join().map_err(|_| "the template engine failed".to_owned())
    })
}

fn processor_seconds_max() -> u64 {
    Timings::get().template_processor_time.as_secs()
}

fn cannot_start(error: impl std::fmt::Display) -> String {
    format!("cannot start the template engine: {error}")
}

/// A child, and the socket that carries one line of JSON per job in each direction. The child exits when it closes.
struct Sandbox {
    child: Child,
    socket: BufReader<UnixStream>,
}

impl Sandbox {
    fn start() -> io::Result<Self> {
        let (socket, childs_end) = UnixStream::pair()?;
        socket.set_read_timeout(Some(RESPONSE_WAIT_MAX))?;
        socket.set_write_timeout(Some(RESPONSE_WAIT_MAX))?;
        // This path names the running program even after an upgrade has replaced its file.
        #[expect(clippy::disallowed_methods, reason = "only a process of its own can limit a template's memory")]
        let child = Command::new("/proc/self/exe")
            .arg0("surehook")
            .arg(ARGUMENT)
            .env("RUST_BACKTRACE", "0")
            // Ctrl-C must not fail a rendering that the parent finishes during its shutdown.
            .process_group(0)
            .stdin(OwnedFd::from(childs_end))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { child, socket: BufReader::new(socket) })
    }

    fn exchange(mut self, request: &[u8]) -> Result<(Self, Result<String, String>), String> {
        let mut response = Vec::new();
        let exchanged =
            self.socket.get_mut().write_all(request).and_then(|()| self.socket.read_until(b'\n', &mut response));
        if let Ok(result) = serde_json::from_slice(&response) {
            return Ok((self, result));
        }
        // This does not change the status of a child that is already exiting.
        let _ = self.child.kill();
        let status = self.child.wait().map_err(|error| format!("the template engine failed: {error}"))?;
        Err(match status.signal().and_then(Signal::from_named_raw) {
            Some(Signal::ABORT | Signal::SEGV) => format!("it needs more than {MEMORY_MIB_MAX} MiB of memory"),
            Some(Signal::XCPU) => format!("it needs more than {} s of processor time", processor_seconds_max()),
            _ if exchanged.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) => {
                "the template engine did not respond".to_owned()
            }
            _ => format!("the template engine failed with {status}"),
        })
    }
}

fn serve() -> io::Result<()> {
    restrict()?;
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    for line in BufReader::new(&socket).lines() {
        let job: Job<'_> = serde_json::from_str(&line?)?;
        let result = std::panic::catch_unwind(|| job.run())
            .unwrap_or_else(|_| Err(format!("the template engine failed (in {})", job.name)));
        let mut response = serde_json::to_vec(&result)?;
        response.push(b'\n');
        (&socket).write_all(&response)?;
    }
    Ok(())
}

fn restrict() -> io::Result<()> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let mapped_kib: u64 = status
        .lines()
        .find_map(|line| line.strip_prefix("VmSize:")?.strip_suffix("kB")?.trim().parse().ok())
        .ok_or(io::ErrorKind::InvalidData)?;
    for (resource, limit) in [
        (Resource::As, (mapped_kib << 10) + (MEMORY_MIB_MAX << 20)),
        (Resource::Stack, MEMORY_MIB_MAX << 20),
        (Resource::Cpu, processor_seconds_max()),
        (Resource::Core, 0),
    ] {
        let maximum = getrlimit(resource).maximum;
        setrlimit(resource, Rlimit { current: Some(limit.min(maximum.unwrap_or(limit))), maximum })?;
    }
    // If the service as a whole runs out of memory, the kernel should end this process instead of the server.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    // A crash reporter such as systemd-coredump is started regardless of the limit on core files.
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    Ok(())
}
