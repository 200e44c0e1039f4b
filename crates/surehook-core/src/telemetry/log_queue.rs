//! Keeps a log collector that stops reading from blocking a service.
//!
//! A write to a full pipe, socket or terminal blocks. So a service queues everything for standard error, and one thread
//! writes it. If the queue is full, lines are dropped and counted. A regular file has no reader to wait for, and is
//! written directly, so that it also has the last lines of a killed process.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::FileType;
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};

/// A few megabytes of ordinary lines.
const LINES_MAX: usize = 10_000;
/// The longest delay of an exit. The library itself waits for about one second.
const FLUSH_WITHIN: Duration = Duration::from_secs(2);

static QUEUE: Mutex<Option<NonBlocking>> = Mutex::new(None);

/// The running queue. Dropping it writes the remaining lines, unless that takes too long.
#[derive(Debug)]
pub struct LogQueue {
    worker: Option<WorkerGuard>,
}

impl LogQueue {
    /// Queues the writes to [`StandardError`], and the messages of panics. `None` if standard error is a regular file.
    pub fn start() -> Option<Self> {
        let file_type = rustix::fs::fstat(io::stderr()).map(|found| FileType::from_raw_mode(found.st_mode));
        if file_type == Ok(FileType::RegularFile) {
            return None;
        }
        let builder = NonBlockingBuilder::default().lossy(true).buffered_lines_limit(LINES_MAX).thread_name("log");
        let (queue, worker) = builder.finish(Collector { reported_lines: 0 });
        *QUEUE.lock() = Some(queue);

        // The default hook writes directly, so a loop that panics would block instead of restarting.
        let direct_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| match current_queue() {
            Some(mut queue) => {
                let _ = queue.write_all(describe_panic(panic).as_bytes());
            }
            None => direct_hook(panic),
        }));
        Some(Self { worker: Some(worker) })
    }
}

impl Drop for LogQueue {
    fn drop(&mut self) {
        // If the queue is full, the library's guard complains on standard output, which can be the same blocked pipe.
        // So another thread drops the guard, and is not joined.
        let worker = self.worker.take();
        let (flushed, until_flushed) = mpsc::sync_channel(1);
        let _ = std::thread::Builder::new().name("log flush".into()).spawn(move || {
            drop(worker);
            let _ = flushed.send(());
        });
        let _ = until_flushed.recv_timeout(FLUSH_WITHIN);
        *QUEUE.lock() = None;
    }
}

/// Standard error, through the queue if there is one. Each write must hold whole lines, because it may be dropped.
#[derive(Clone, Copy, Debug)]
pub struct StandardError;

impl Write for StandardError {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        match current_queue() {
            Some(mut queue) => queue.write_all(lines)?,
            None => io::stderr().write_all(lines)?,
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The number of lines that did not fit into the queue.
pub(super) fn dropped_lines() -> u64 {
    current_queue().map_or(0, |queue| queue.error_counter().dropped_lines() as u64)
}

fn current_queue() -> Option<NonBlocking> {
    QUEUE.lock().clone()
}

fn describe_panic(panic: &PanicHookInfo<'_>) -> String {
    let thread = std::thread::current();
    let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text.push_str(&backtrace.to_string());
    }
    text
}

/// The real standard error, to which the queue's thread writes.
struct Collector {
    /// The dropped lines that the log has already mentioned.
    reported_lines: u64,
}

impl Write for Collector {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        io::stderr().write(lines)
    }

    /// The thread calls this whenever it has emptied the queue, so the warning has room.
    fn flush(&mut self) -> io::Result<()> {
        let dropped = dropped_lines();
        if dropped > self.reported_lines {
            let lines = dropped - self.reported_lines;
            self.reported_lines = dropped;
            tracing::warn!(lines, "dropped log lines, because standard error was not read in time");
        }
        Ok(())
    }
}
