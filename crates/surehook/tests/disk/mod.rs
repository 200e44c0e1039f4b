//! Stale locks, maintenance, and full or unavailable disks, tested through the binary.

pub(crate) mod full;
mod locks;
mod maintenance;
mod unavailable;
pub(crate) mod volume;

use std::path::{Path, PathBuf};

fn kill(signal: &str, pids: &[u32]) {
    for pid in pids {
        // It may have ended.
        let _ = std::process::Command::new("kill")
            .args([&format!("-{signal}"), &pid.to_string()])
            .stderr(std::process::Stdio::null())
            .status();
    }
}

/// The ref locks and quarantine directories in a repository.
fn leftovers(bare: &Path) -> Vec<PathBuf> {
    let mut found = surehook_git::stale::ref_locks(bare).unwrap();
    let objects = std::fs::read_dir(bare.join("objects")).unwrap().flatten().map(|entry| entry.path());
    found.extend(objects.filter(|path| path.to_string_lossy().contains("incoming-")));
    found
}

/// Only root can inspect every process. For other users, the age of a file decides whether it is stale.
fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn make_old(path: &Path) {
    std::fs::File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
}
