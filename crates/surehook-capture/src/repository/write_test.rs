//! Tests whether this process can write where another program keeps its repositories. Blocking, and it changes nothing.

use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, StatVfsMountFlags, access, statvfs};
use surehook_core::model::alerts::problem::Cause;
use surehook_git::owner::Owner;
use surehook_store::repositories::watches::WriteFailure;

/// Tests the disk of `directory`. It does not return while that disk is frozen.
pub fn test_disk(directory: &Path, storage_root: &Path) -> Result<(), WriteFailure> {
    let shown = directory.display();
    if let Err(error) = directory.read_dir() {
        let advice =
            format!("if systemd hides it from the service, set ProtectHome=read-only and ReadWritePaths={shown}");
        return Err(WriteFailure { cause: Cause::Missing, reason: format!("cannot read {shown}: {error}; {advice}") });
    }
    if statvfs(directory).is_ok_and(|volume| volume.f_flag.contains(StatVfsMountFlags::RDONLY)) {
        let advice = format!("under systemd, add ReadWritePaths={shown} to the service; otherwise remount it");
        return Err(WriteFailure { cause: Cause::ReadOnly, reason: format!("{shown} is read-only; {advice}") });
    }
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    // The self-check tests the storage's disk.
    if device(directory) == device(storage_root) {
        return Ok(());
    }
    let Err(error) = Owner::read(directory, || write_unnamed_file(directory)).flatten() else { return Ok(()) };
    match Cause::of_error(&error) {
        cause @ (Cause::NoSpace | Cause::InputOutput | Cause::ReadOnly) => {
            Err(WriteFailure { cause, reason: format!("cannot write in {shown}: {error}") })
        }
        // The server needs no permission outside repositories, and a frozen disk blocks before permissions are checked.
        _ => Ok(()),
    }
}

/// Fails if the server's account may write in none of these repositories. Discovery reports a single one.
pub fn test_account(repositories: &[PathBuf]) -> Result<(), WriteFailure> {
    let mut failure = None;
    for path in repositories {
        let writable = Owner::of(path).and_then(|owner| owner.act(|| Ok(access(path, Access::WRITE_OK)?)));
        match writable {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                let account = Owner::of_process().name();
                let advice = "run the server as the owner of the repositories";
                failure.get_or_insert(format!("{account} cannot write in {}: {error}; {advice}", path.display()));
            }
            Err(_) => {}
        }
    }
    match failure {
        Some(reason) => Err(WriteFailure { cause: Cause::PermissionDenied, reason }),
        None => Ok(()),
    }
}

fn write_unnamed_file(directory: &Path) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(directory)?;
    file.write_all(b"surehook")?;
    file.sync_all()
}
