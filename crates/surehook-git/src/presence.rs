//! Searches `/proc` for processes that use a repository. Blocking.
//!
//! Git's lock files do not name their owner. A Git process that works in a bare repository has its working directory
//! there, names it in an argument or environment variable, or has one of its files open.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Paths that lead to a descriptor of the process that resolves them, which would be this one.
const OWN_DESCRIPTORS: [&str; 3] = ["/proc/self/", "/dev/fd/", "/dev/std"];

/// The other processes that use a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Presence {
    /// None on this machine.
    Nobody,
    /// A Git process could not be inspected.
    Unknown,
    /// A process other than Git, such as a shell.
    Somebody,
    /// A Git process.
    Git,
}

/// Searches for processes in the repository. Processes that start during the search may be missed.
pub fn scan(repository: &Path) -> Presence {
    let Ok(location) = Location::of(repository) else { return Presence::Unknown };
    let Ok(entries) = fs::read_dir("/proc") else { return Presence::Unknown };
    let own = std::process::id();
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    pids.filter(|pid| *pid != own)
        .map(|pid| {
            location.presence_of(Path::new("/proc").join(pid.to_string()).as_path()).unwrap_or_else(|error| {
                match error.kind() {
                    // It has ended meanwhile.
                    io::ErrorKind::NotFound => Presence::Nobody,
                    _ if error.raw_os_error() == Some(rustix::io::Errno::SRCH.raw_os_error()) => Presence::Nobody,
                    _ => Presence::Unknown,
                }
            })
        })
        .max()
        .unwrap_or(Presence::Unknown)
}

/// The `/proc` directories of the visible processes that are receiving a push to the repository.
pub fn receive_packs(repository: &Path) -> io::Result<Vec<PathBuf>> {
    let location = Location::of(repository)?;
    let processes = fs::read_dir("/proc")?.flatten().map(|entry| entry.path());
    Ok(processes
        .filter(|process| is_receive_pack(process) && matches!(location.presence_of(process), Ok(Presence::Git)))
        .collect())
}

/// Whether the process with this `/proc` directory is a running `git receive-pack`.
pub fn is_receive_pack(process: &Path) -> bool {
    let command_line = fs::read(process.join("cmdline")).unwrap_or_default();
    command_line.split(|byte| *byte == 0).any(|word| word.ends_with(b"receive-pack"))
}

/// The path and inode of a repository.
struct Location {
    path: PathBuf,
    device: u64,
    inode: u64,
}

impl Location {
    fn of(repository: &Path) -> io::Result<Self> {
        let metadata = fs::metadata(repository)?;
        Ok(Self { path: fs::canonicalize(repository)?, device: metadata.dev(), inode: metadata.ino() })
    }

    fn presence_of(&self, process: &Path) -> io::Result<Presence> {
        let is_git = fs::read(process.join("comm"))?.starts_with(b"git");
        if is_git && reads_only(&fs::read(process.join("cmdline"))?) {
            return Ok(Presence::Nobody);
        }
        let working = match fs::read_link(process.join("cwd")) {
            // Another account's process that is not Git is not expected to write to a hosted repository.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !is_git => return Ok(Presence::Nobody),
            other => other?,
        };
        let is_in = self.holds(&working)
            // Another name of the same directory, by a bind mount.
            || fs::metadata(process.join("cwd")).is_ok_and(|found| (found.dev(), found.ino()) == (self.device, self.inode))
            || (is_git && self.is_named(process, &working)?)
            || self.is_open(process)?;
        Ok(match (is_in, is_git) {
            (false, _) => Presence::Nobody,
            (true, false) => Presence::Somebody,
            (true, true) => Presence::Git,
        })
    }

    fn holds(&self, path: &Path) -> bool {
        path.starts_with(&self.path)
    }

    /// Whether an argument or `GIT_*` variable names the repository. Git then keeps its working directory.
    fn is_named(&self, process: &Path, working: &Path) -> io::Result<bool> {
        let arguments = fs::read(process.join("cmdline"))?;
        let environment = fs::read(process.join("environ"))?;
        let from_environment = environment.split(|byte| *byte == 0).filter(|entry| entry.starts_with(b"GIT_"));
        Ok(arguments.split(|byte| *byte == 0).chain(from_environment).any(|text| {
            let value = text.iter().position(|byte| *byte == b'=').map_or(text, |at| &text[at + 1..]);
            !value.is_empty()
                && !OWN_DESCRIPTORS.iter().any(|prefix| value.starts_with(prefix.as_bytes()))
                && fs::canonicalize(working.join(OsStr::from_bytes(value))).is_ok_and(|path| self.holds(&path))
        }))
    }

    fn is_open(&self, process: &Path) -> io::Result<bool> {
        let files = fs::read_dir(process.join("fd"))?;
        Ok(files.flatten().any(|file| fs::read_link(file.path()).is_ok_and(|target| self.holds(&target))))
    }
}

/// Whether the process serves a fetch. It takes no locks, and its client can keep it running indefinitely.
fn reads_only(command_line: &[u8]) -> bool {
    let mut words = command_line.split(|byte| *byte == 0);
    words.any(|word| matches!(word, b"upload-pack" | b"git-upload-pack" | b"pack-objects"))
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test starts processes to be found")]
mod tests {
    use std::os::fd::AsRawFd;
    use std::process::{Child, Command, Stdio};

    use super::*;

    struct Ended(Child);

    impl Drop for Ended {
        fn drop(&mut self) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }

    /// A git that waits on its standard input.
    fn waiting(arguments: &[&str], directory: &Path) -> Ended {
        let mut command = Command::new("git");
        command
            .args(arguments)
            .current_dir(directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Ended(command.spawn().unwrap())
    }

    fn until(path: &Path, expected: &[Presence]) {
        let started_at = std::time::Instant::now();
        while !expected.contains(&scan(path)) {
            assert!(started_at.elapsed().as_secs() < 30, "never {expected:?}, but {:?}", scan(path));
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_descriptor_that_another_process_names_is_not_resolved_in_this_one() {
        let repository = tempfile::tempdir().unwrap();
        let lock = fs::File::create(repository.path().join("lock")).unwrap();
        let location = Location::of(repository.path()).unwrap();
        let process = tempfile::tempdir().unwrap();
        fs::write(process.path().join("cmdline"), "git\0fetch\0").unwrap();
        for (value, is_named) in [
            (format!("/proc/self/fd/{}", lock.as_raw_fd()), false),
            (format!("/dev/fd/{}", lock.as_raw_fd()), false),
            (repository.path().join("lock").display().to_string(), true),
        ] {
            fs::write(process.path().join("environ"), format!("GIT_TRACE_PACKET={value}\0")).unwrap();
            assert_eq!(location.is_named(process.path(), process.path()).unwrap(), is_named, "{value}");
        }
    }

    #[test]
    fn git_processes_are_found_in_any_working_directory() {
        let directory = tempfile::tempdir().unwrap();
        let repository = directory.path().join("app.git");
        let status =
            Command::new("git").args(["init", "--quiet", "--bare", "app.git"]).current_dir(&directory).status();
        assert!(status.unwrap().success());
        // Another account may be running a Git process that cannot be inspected.
        let unused = scan(&repository);
        assert!(unused <= Presence::Unknown);
        let in_it = waiting(&["update-ref", "--stdin"], &repository);
        until(&repository, &[Presence::Git]);
        drop(in_it);
        until(&repository, &[unused, Presence::Nobody]);
        let above = waiting(&["--git-dir=app.git", "update-ref", "--stdin"], directory.path());
        until(&repository, &[Presence::Git]);
        drop(above);
        let shell = Ended(Command::new("cat").current_dir(&repository).stdin(Stdio::piped()).spawn().unwrap());
        until(&repository, &[Presence::Somebody]);
        drop(shell);
        until(&repository, &[unused, Presence::Nobody]);
        assert_eq!(scan(&directory.path().join("none")), Presence::Unknown);
    }
}
