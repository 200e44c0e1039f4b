//! Temporary directories on a memory file system, where `fsync` costs nothing.

use std::path::{Path, PathBuf};

use rustix::fs::{Access, StatVfsMountFlags, access, statvfs};
use tempfile::TempDir;

const MEMORY: &str = "/dev/shm";

/// The free space required to use a memory file system.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// A new temporary directory. It is in memory if there is room, and if programs such as Git hooks can run there.
pub fn memory_directory() -> TempDir {
    let allows_programs = statvfs(MEMORY).is_ok_and(|volume| !volume.f_flag.contains(StatVfsMountFlags::NOEXEC));
    let parent = if allows_programs && is_usable() { PathBuf::from(MEMORY) } else { std::env::temp_dir() };
    tempfile::Builder::new().prefix("surehook-").tempdir_in(parent).expect("a temporary directory")
}

/// Prefers a memory file system. The path is short, because a socket's path is limited to 107 bytes.
pub(crate) fn memory_or_temp_directory() -> PathBuf {
    Path::new(if is_usable() { MEMORY } else { "/tmp" }).to_owned()
}

fn is_usable() -> bool {
    let has_room = statvfs(MEMORY).is_ok_and(|volume| volume.f_bavail * volume.f_frsize >= FREE_BYTES_MIN);
    has_room && access(MEMORY, Access::WRITE_OK).is_ok()
}
