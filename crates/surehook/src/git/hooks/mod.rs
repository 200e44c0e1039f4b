//! Installs and removes hooks in repositories that another program owns. Blocking; call it as the owner.
//!
//! An existing hook is never replaced. If it has a `NAME.d` directory, as in Gitea and Forgejo, ours goes there and
//! survives when the forge regenerates its hooks.

pub(crate) mod records;

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::files::if_exists;

/// Notifies the server of a push to an imported repository.
pub(super) const POST_RECEIVE: &str = "post-receive";
/// Only the first gets the push options, and only the second runs for updates that are not pushes.
const RECORDING_HOOKS: [&str; 2] = ["pre-receive", "reference-transaction"];
const RECORDING_SCRIPT: &str = include_str!("record.sh");
/// Identifies the hook that an import installs.
pub(super) const IMPORT_MARK: &str = "# Installed by `surehook repo import`";
const RECORDING_MARK: &str = "# Installed by surehook to record";
/// Larger hooks are not read.
const HOOK_BYTES_MAX: u64 = 64 * 1024;

/// The path for our hook, or `None` if another hook has it.
pub(super) fn location(git_dir: &Path, name: &str) -> Option<PathBuf> {
    candidates(git_dir, name).into_iter().find(|path| match fs::symlink_metadata(path) {
        Ok(_) => is_ours(path),
        Err(_) => path.parent().is_some_and(Path::is_dir),
    })
}

/// Writes a hook atomically, because Git fails the push if it runs a partial one.
pub(super) fn write(path: &Path, script: &str) -> io::Result<()> {
    let mut file = tempfile::Builder::new().prefix(".surehook").tempfile_in(path.parent().unwrap_or(path))?;
    file.write_all(script.as_bytes())?;
    file.as_file().set_permissions(Permissions::from_mode(0o755))?;
    // A file cannot be executed while it is open for writing.
    let closed = file.into_temp_path();
    File::open(&closed)?.sync_all()?;
    if is_ours(path) { closed.persist(path) } else { closed.persist_noclobber(path) }.map_err(|failed| failed.error)
}

/// The text of an executable hook.
pub(super) fn read_executable(path: &Path) -> Option<String> {
    fs::metadata(path).ok().filter(|file| file.permissions().mode() & 0o111 != 0).and_then(|_| read(path))
}

/// Installs or repairs the hooks that record pushers, except where another hook has their place. Idempotent.
pub(crate) fn install_recording(git_dir: &Path) -> io::Result<()> {
    let directory = records::directory(git_dir);
    match fs::create_dir(&directory) {
        // Everyone who can update refs must be able to write a record.
        Ok(()) => fs::set_permissions(&directory, fs::metadata(git_dir.join("refs"))?.permissions())?,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    missing_recording(git_dir)
        .filter_map(|name| location(git_dir, name))
        .try_for_each(|path| write(&path, RECORDING_SCRIPT))
}

/// The names of the recording hooks that are missing or disabled.
pub(crate) fn missing_recording(git_dir: &Path) -> impl Iterator<Item = &'static str> {
    let has_directory = records::directory(git_dir).is_dir();
    RECORDING_HOOKS.into_iter().filter(move |name| {
        let mut scripts = candidates(git_dir, name).into_iter().filter_map(|path| read_executable(&path));
        !(has_directory && scripts.any(|script| script.contains(RECORDING_MARK)))
    })
}

/// Removes all of our hooks and their records. Idempotent.
pub(super) fn remove(git_dir: &Path) -> io::Result<()> {
    let paths = RECORDING_HOOKS.into_iter().chain([POST_RECEIVE]).flat_map(|name| candidates(git_dir, name));
    paths.filter(|path| is_ours(path)).try_for_each(fs::remove_file)?;
    if_exists(fs::remove_dir_all(records::directory(git_dir))).map(drop)
}

fn candidates(git_dir: &Path, name: &str) -> [PathBuf; 2] {
    [git_dir.join(format!("hooks/{name}")), git_dir.join(format!("hooks/{name}.d/surehook"))]
}

/// An edited recording hook is not ours: an administrator may have added an access check to it.
fn is_ours(path: &Path) -> bool {
    read(path).is_some_and(|text| text.contains(IMPORT_MARK) || text == RECORDING_SCRIPT)
}

fn read(path: &Path) -> Option<String> {
    let file = fs::metadata(path).ok()?;
    let bytes = (file.is_file() && file.len() <= HOOK_BYTES_MAX).then(|| fs::read(path))?.ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
