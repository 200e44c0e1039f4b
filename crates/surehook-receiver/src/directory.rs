//! A build's directory: its lock, log, payload and result.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::FlockOperation;
use serde::{Deserialize, Serialize};
use surehook_core::files::if_exists;
use uuid::Uuid;

/// The result file that a runner writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunResult {
    /// Distinguishes this build from an earlier one with the same number.
    pub(super) run_key: Uuid,
    /// The attempt number, starting at 1.
    pub(super) attempt: i32,
    /// The command's exit code.
    pub(super) exit_code: Option<i32>,
    /// The signal that terminated the command.
    pub(super) exit_signal: Option<i32>,
    /// Whether the command exceeded the timeout.
    pub(super) timed_out: bool,
    /// How long it ran, in milliseconds.
    pub(super) duration_ms: u64,
    /// An explanation of the outcome.
    pub(super) note: Option<String>,
}

/// The result of trying a lock.
#[derive(Debug)]
pub(super) enum Locking {
    /// Held while this file, or a child process's copy of it, is open.
    Held(File),
    /// Another process has it.
    HeldByOther,
}

/// The directory of one build.
#[derive(Clone, Debug)]
pub(super) struct BuildDirectory {
    path: PathBuf,
}

impl BuildDirectory {
    /// The directory at `path`, which need not exist yet.
    pub(super) fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Standard output and error of the command.
    pub(super) fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    /// The body of the delivery: the command's standard input.
    pub(super) fn payload(&self) -> PathBuf {
        self.path.join("payload.json")
    }

    /// The command's scratch directory, which it may remove.
    pub(super) fn work(&self) -> PathBuf {
        self.path.join("work")
    }

    /// The lock that lives as long as the runner.
    pub(super) fn lock_path(&self) -> PathBuf {
        self.path.join("lock")
    }

    fn result(&self) -> PathBuf {
        self.path.join("result")
    }

    /// Tries to take the lock, creating the directory if needed.
    pub(super) fn lock(&self) -> io::Result<Locking> {
        create_private(&self.path)?;
        lock_file(&self.lock_path())
    }

    /// Prepares the directory for an attempt and opens the log. A first attempt clears old files, because a recreated
    /// database reuses build numbers. Later attempts append to the log. The caller holds the lock.
    pub(super) fn prepare(&self, attempt: i32, payload: &[u8]) -> io::Result<File> {
        if attempt == 1 {
            for stale in [self.result(), self.log()] {
                if_exists(std::fs::remove_file(stale))?;
            }
        }
        if attempt == 1 || !self.work().is_dir() {
            self.clear_work()?;
        }
        create_private(&self.work())?;
        let mut input = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(self.payload())?;
        input.write_all(payload)?;
        OpenOptions::new().append(true).create(true).mode(0o600).open(self.log())
    }

    /// Renames the directory if it holds files that this user cannot remove.
    fn clear_work(&self) -> io::Result<()> {
        let work = self.work();
        if std::fs::remove_dir_all(&work).is_err() && std::fs::symlink_metadata(&work).is_ok() {
            std::fs::rename(&work, self.path.join(format!("work.{}", Uuid::new_v4())))?;
        }
        Ok(())
    }

    /// Writes the result atomically and durably.
    pub(super) fn write_result(&self, result: &RunResult) -> io::Result<()> {
        let unfinished = self.path.join("result.unfinished");
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
        serde_json::to_writer(&mut file, result)?;
        file.sync_all()?;
        std::fs::rename(&unfinished, self.result())?;
        File::open(&self.path)?.sync_all()
    }

    /// Reads the result of the build `run_key` and its age by the local clock. Another build's result is ignored.
    pub(super) fn read_result(&self, run_key: Uuid) -> io::Result<Option<(RunResult, Duration)>> {
        let Some(file) = if_exists(File::open(self.result()))? else { return Ok(None) };
        let age = file.metadata()?.modified()?.elapsed().unwrap_or_default();
        match serde_json::from_reader::<_, RunResult>(io::BufReader::new(file)) {
            Ok(result) if result.run_key == run_key && result.exit_code.is_some() != result.exit_signal.is_some() => {
                Ok(Some((result, age)))
            }
            Ok(_) => Ok(None),
            Err(error) => {
                tracing::warn!(folder = %self.path.display(), %error, "invalid build result; the build will run again");
                Ok(None)
            }
        }
    }
}

/// Tries to lock a file, creating it if needed.
pub(super) fn lock_file(path: &Path) -> io::Result<Locking> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    Ok(match rustix::fs::flock(file.as_fd(), FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Locking::Held(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Locking::HeldByOther,
        Err(error) => return Err(error.into()),
    })
}

/// Creates a directory and its parents with mode 0700, because payloads and logs are confidential.
pub(super) fn create_private(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}
