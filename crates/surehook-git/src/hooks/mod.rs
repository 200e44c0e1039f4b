//! Installs and removes hooks in repositories that another program owns. Blocking; call it as the owner.
//!
//! An existing hook is never replaced. If it runs other hooks, as those of Gitea and gitolite do, ours becomes one of
//! them. Forgejo runs only the `NAME.d` directories, and its repositories look like any other, so all but gitolite's
//! also get hooks there.

pub mod recording;
pub mod records;

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use sha2::{Digest as _, Sha256};
use surehook_core::files::if_exists;

use crate::sharing::acl::FileAccess;

/// Notifies the server of a push to an imported repository.
pub(super) const POST_RECEIVE: &str = "post-receive";
const PRE_RECEIVE: &str = "pre-receive";
const REFERENCE_TRANSACTION: &str = "reference-transaction";
/// Only the first gets the push options, and only the second runs for updates that are not pushes.
const RECORDING_HOOKS: [&str; 2] = [PRE_RECEIVE, REFERENCE_TRANSACTION];
/// Record pushes in Forgejo. `post-receive.d/surehook` is the hook of an import.
const FORGEJO_HOOKS: [&str; 2] = ["hooks/pre-receive.d/surehook", "hooks/post-receive.d/surehook-record"];
/// Marks a `NAME.d` directory that we created.
const CREATED: &str = ".surehook-created";
/// Holds the `reference-transaction` hook while Git packs many refs.
const PAUSED: &str = "hooks/.surehook-paused";
/// The script compares its size with the four digits that replace `SIZE`, to notice that it was edited.
static RECORDING_SCRIPT: LazyLock<String> = LazyLock::new(|| {
    let template = include_str!("record.sh");
    template.replace("SIZE", &format!("{:04}", template.len()))
});
/// The SHA-256 of each recording script of an earlier release.
const EARLIER_SCRIPTS: [&str; 1] = ["92397458793714e66d948ea45f9847d83f4c0e76f7070ec571648f311949194d"];
/// Identifies the hook that an import installs.
pub(super) const IMPORT_MARK: &str = "# Installed by `surehook repo import`";
const RECORDING_MARK: &str = "# Installed by surehook to record";
/// Larger hooks are not read.
const HOOK_BYTES_MAX: u64 = 64 * 1024;

/// The paths for our hook that no other hook has, best first.
pub(super) fn locations(git_dir: &Path, name: &str) -> Vec<PathBuf> {
    runnable(git_dir, name).filter(|path| is_available(path)).collect()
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
pub fn install_recording(git_dir: &Path) -> io::Result<()> {
    create_records_directory(git_dir)?;
    upgrade_recording(git_dir)?;
    if is_gitolite(git_dir) && !runs_directory(git_dir, PRE_RECEIVE) {
        // Gitolite executes every `pre-receive.*`, so such a directory would fail each push.
        remove_from_directories(git_dir)?;
    }
    for path in wanted(git_dir) {
        let parent = path.parent().unwrap_or(git_dir);
        if !parent.exists() && git_dir.join("hooks").is_dir() && parent.extension().is_some() {
            fs::create_dir(parent)?;
            // The umask must not hide the hooks from those who push.
            FileAccess::of(&git_dir.join("hooks"))?.apply_to(parent)?;
            File::create(parent.join(CREATED))?;
        }
        if is_available(&path) {
            write(&path, &RECORDING_SCRIPT)?;
        }
    }
    Ok(())
}

/// Replaces the recording scripts of earlier releases, and adds none.
pub fn upgrade_recording(git_dir: &Path) -> io::Result<()> {
    outdated(git_dir).try_for_each(|path| write(&path, &RECORDING_SCRIPT))
}

/// Whether [`install_recording`] has anything to do.
pub fn needs_repair(git_dir: &Path) -> bool {
    !records::directory(git_dir).is_dir() || !wanted(git_dir).is_empty() || outdated(git_dir).next().is_some()
}

/// The names of the recording hooks that are missing or disabled.
pub fn missing_recording(git_dir: &Path) -> impl Iterator<Item = &'static str> {
    let has_directory = records::directory(git_dir).is_dir();
    RECORDING_HOOKS
        .into_iter()
        .filter(move |name| !(has_directory && runnable(git_dir, name).any(|path| is_recording(&path))))
}

/// Whether gitolite manages the repository. A new one gets its `update` hook late, so its surroundings count too.
pub fn is_gitolite(git_dir: &Path) -> bool {
    let is_base = |directory: &Path| {
        directory.join("gitolite-admin.git/gl-conf").exists()
            || (directory.ends_with("repositories") && directory.with_file_name(".gitolite.rc").exists())
    };
    fs::read_link(git_dir.join("hooks/update")).is_ok_and(|target| target.to_string_lossy().contains("gitolite"))
        || runs_suffixed(git_dir, PRE_RECEIVE)
        || git_dir.ancestors().skip(1).any(is_base)
}

/// Removes all of our hooks and their records. Idempotent.
pub(super) fn remove(git_dir: &Path) -> io::Result<()> {
    let names = RECORDING_HOOKS.into_iter().chain([POST_RECEIVE]);
    let paths = [git_dir.join(PAUSED)].into_iter().chain(names.flat_map(|name| candidates(git_dir, name)));
    paths.filter(|path| is_ours(path)).try_for_each(fs::remove_file)?;
    remove_from_directories(git_dir)?;
    if_exists(fs::remove_dir_all(records::directory(git_dir))).map(drop)
}

/// Everyone who can update refs must be able to write a record.
fn create_records_directory(git_dir: &Path) -> io::Result<()> {
    let directory = records::directory(git_dir);
    let refs = FileAccess::of(&git_dir.join("refs"))?;
    match fs::create_dir(&directory) {
        Ok(()) => refs.apply_to(&directory),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            // Releases up to 0.9.0 copied only the mode. An ACL that the directory already has is an administrator's.
            if refs.has_acl() && !directory.is_symlink() && !FileAccess::of(&directory)?.has_acl() {
                // This fails if another account owns the directory, which must not keep the hooks from being installed.
                let _ = refs.apply_to(&directory);
            }
            Ok(())
        }
        Err(error) => Err(error),
    }
}

/// Removes the hooks for Forgejo, and the directories that only they needed.
fn remove_from_directories(git_dir: &Path) -> io::Result<()> {
    for path in FORGEJO_HOOKS.map(|path| git_dir.join(path)) {
        let is_only_for_us = fs::remove_file(path.with_file_name(CREATED)).is_ok() || is_gitolite(git_dir);
        if is_ours(&path) {
            fs::remove_file(&path)?;
        }
        if let Some(directory) = path.parent().filter(|_| is_only_for_us) {
            // This fails if other hooks were added since.
            let _ = fs::remove_dir(directory);
        }
    }
    Ok(())
}

/// The paths that should get a recording hook.
fn wanted(git_dir: &Path) -> Vec<PathBuf> {
    let missing = missing_recording(git_dir).filter_map(|name| locations(git_dir, name).into_iter().next());
    let mut paths: Vec<PathBuf> = missing.collect();
    let mut for_forgejo = FORGEJO_HOOKS.map(|path| git_dir.join(path)).to_vec();
    for_forgejo.retain(|path| !is_recording(path) && (!path.exists() || is_ours(path)));
    if !for_forgejo.is_empty() && !is_gitolite(git_dir) {
        // A repository with a `pre-receive` hook of its own, and no directory for it, is not Forgejo's.
        let own = git_dir.join("hooks").join(PRE_RECEIVE);
        paths.extend(for_forgejo.into_iter().filter(|_| is_available(&own) || own.with_extension("d").is_dir()));
    }
    paths
}

fn outdated(git_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let paths = RECORDING_HOOKS.into_iter().flat_map(move |name| candidates(git_dir, name));
    paths.filter(|path| read(path).is_some_and(|text| is_earlier_script(&text)))
}

/// The hook that Git runs, and the paths that Gitea's and gitolite's hooks would run in turn.
fn candidates(git_dir: &Path, name: &str) -> [PathBuf; 3] {
    ["", ".d/surehook", ".surehook"].map(|suffix| git_dir.join(format!("hooks/{name}{suffix}")))
}

/// The candidates that would be run. Gitolite deletes its candidate at times, and only recording hooks are restored.
fn runnable(git_dir: &Path, name: &str) -> impl Iterator<Item = PathBuf> {
    let is_driver = runs_suffixed(git_dir, name);
    let is_marked = git_dir.join(format!("hooks/{name}.d/{CREATED}")).exists();
    let runs = [true, !is_driver && (!is_marked || runs_directory(git_dir, name)), is_driver && name == PRE_RECEIVE];
    candidates(git_dir, name).into_iter().zip(runs).filter_map(|(path, runs)| runs.then_some(path))
}

/// Whether this hook is gitolite's driver for repository-specific hooks, which runs every `NAME.*`.
fn runs_suffixed(git_dir: &Path, name: &str) -> bool {
    read(&git_dir.join("hooks").join(name)).is_some_and(|text| text.contains("$0.*"))
}

/// Whether this hook is another program's, and mentions a `NAME.d` directory.
fn runs_directory(git_dir: &Path, name: &str) -> bool {
    read(&git_dir.join("hooks").join(name)).is_some_and(|text| text.contains(".d") && !text.contains(RECORDING_MARK))
}

fn is_available(path: &Path) -> bool {
    match fs::symlink_metadata(path) {
        Ok(_) => is_ours(path),
        Err(_) => path.parent().is_some_and(Path::is_dir),
    }
}

fn is_recording(path: &Path) -> bool {
    read_executable(path).is_some_and(|script| script.contains(RECORDING_MARK))
}

/// An edited recording hook is not ours: an administrator may have added an access check to it.
fn is_ours(path: &Path) -> bool {
    read(path).is_some_and(|text| text.contains(IMPORT_MARK) || text == *RECORDING_SCRIPT || is_earlier_script(&text))
}

fn is_earlier_script(text: &str) -> bool {
    text != *RECORDING_SCRIPT && EARLIER_SCRIPTS.contains(&hex::encode(Sha256::digest(text)).as_str())
}

fn read(path: &Path) -> Option<String> {
    let file = fs::metadata(path).ok()?;
    let bytes = (file.is_file() && file.len() <= HOOK_BYTES_MAX).then(|| fs::read(path))?.ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
