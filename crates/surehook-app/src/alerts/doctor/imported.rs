//! Checks an imported repository's hook, reflogs and permissions.

use std::path::{Path, PathBuf};

use surehook_core::model::alerts::problem::{Kind, Problem};
use surehook_git::command::GitError;
use surehook_git::imported::reflogs::{self, Unrecorded};
use surehook_git::imported::{has_notify_hook, keeps_logs};
use surehook_git::sharing::SharedRepository;
use surehook_runtime::error::error_chain;
use surehook_store::repositories::Repository;

use super::{Finding, on_disk};
use crate::AppError;

/// Directory entries inspected per repository.
const ENTRIES_MAX: usize = 100_000;
/// Unreadable files reported per repository. Any others probably have the same cause.
const NAMED_MAX: usize = 3;

pub(super) async fn check(repository: &Repository, git_dir: &Path) -> Result<Vec<Finding>, AppError> {
    let mut findings = Vec::new();
    // An alert already reports a missing repository.
    let config = git_dir.join("config");
    if !on_disk(git_dir, move || config.is_file()).await? {
        return Ok(findings);
    }

    let Repository { repository_id, name, .. } = repository;
    let (path, id) = (git_dir.to_owned(), *repository_id);
    let read = move || Ok::<_, GitError>((has_notify_hook(&path, id)?, keeps_logs(&path)?));
    // `unrecorded_updates` reports a configuration that Git cannot read.
    let Ok((has_hook, has_reflogs)) = on_disk(git_dir, read).await? else {
        return Ok(vec![Finding::unchecked(&[Kind::HookMissing, Kind::ReflogsOff])]);
    };

    let problem = |kind, found: &str| Problem::new(kind, repository_id, name, format!("{name}: {found}"));
    let mut add = |problem, advice: String| {
        findings.push(Finding::problem(problem).with_check("imported").with_advice(advice));
    };

    if !has_hook {
        let hook = git_dir.join("hooks/post-receive");
        add(
            problem(
                Kind::HookMissing,
                "no post-receive hook notifies the server, so webhooks wait for the periodic scan",
            ),
            format!("Add the line that the import printed to {}, or detach and import again.", hook.display()),
        );
    }

    if !has_reflogs {
        let found = "git does not log every change of a ref, so consecutive pushes may be merged into one event";
        let path = git_dir.to_owned();
        let command = on_disk(git_dir, move || enable_reflogs_command(&path, "always")).await?;
        add(problem(Kind::ReflogsOff, found), format!("To turn them on, run as root: {command}"));
    }

    let directory = git_dir.to_owned();
    // The capture opens the alert for these.
    for path in on_disk(git_dir, move || unreadable(&directory)).await? {
        let found = format!("{name}: {} cannot be read, so its ref updates send no webhooks", path.display());
        let advice = "Give the server's user read access, or run the server as the repository's owner or as root.";
        findings.push(Finding::warn("imported", found, advice));
    }
    Ok(findings)
}

/// The shell command that sets `core.logAllRefUpdates`, and locks out no pusher. Blocking.
pub(super) fn enable_reflogs_command(git_dir: &Path, value: &str) -> String {
    let enable = reflogs::enable_command(git_dir, value);
    match SharedRepository::detect(git_dir) {
        Some(shared) => format!("{} && {enable}", shared.repair_command()),
        None => enable,
    }
}

/// Reports an imported or watched repository whose updates neither reflogs nor hooks record. Blocking.
pub(super) fn unrecorded_updates(repository: &Repository, git_dir: &Path, is_watched: bool) -> Vec<Finding> {
    let Repository { repository_id, name, .. } = repository;
    let Unrecorded { obstacle, is_repairable } = match Unrecorded::find(git_dir) {
        Ok(Some(found)) => found,
        Ok(None) => return Vec::new(),
        Err(error) => {
            let found = format!("{name}: its hooks and reflogs cannot be checked: {}", error_chain(&error));
            let warning = Finding::warn("reflogs", found, "Correct the Git configuration that the error names.");
            return vec![warning, Finding::unchecked(&[Kind::UpdatesUnrecorded])];
        }
    };
    let details = format!("{name} has no reflogs, and {obstacle}");
    let problem = Problem::new(Kind::UpdatesUnrecorded, repository_id, name, details);

    let advice = if is_repairable {
        "The server's next scan turns the reflogs on. If it does not, see its log.".to_owned()
    } else {
        let command = enable_reflogs_command(git_dir, if is_watched { "true" } else { "always" });
        format!("To turn them on, run as root: {command}")
    };
    vec![Finding::problem(Problem { is_tentative: is_repairable, ..problem }).with_advice(advice)]
}

/// Warns if the reflogs of an imported or watched repository make Git reject a push. Blocking.
pub(super) fn exclusive_reflogs(name: &str, git_dir: &Path) -> Option<Finding> {
    let shared = SharedRepository::detect(git_dir).filter(SharedRepository::has_exclusive_reflog)?;
    let found = format!("{name}: several accounts can push, but Git rejects those who cannot write its reflogs");
    Some(Finding::warn("reflogs", found, format!("As root, run: {}", shared.repair_command())))
}

/// The refs, reflogs and directories that this user cannot read.
fn unreadable(git_dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut directories = vec![git_dir.join("refs"), git_dir.join("logs")];
    let mut entries_left = ENTRIES_MAX;

    while let Some(directory) = directories.pop() {
        let entries = match std::fs::read_dir(&directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(_) => {
                found.push(directory);
                continue;
            }
        };
        for entry in entries.flatten() {
            entries_left = entries_left.saturating_sub(1);
            if entries_left == 0 || found.len() >= NAMED_MAX {
                return found;
            }
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => directories.push(entry.path()),
                Ok(kind) if kind.is_file() => {
                    if let Err(error) = std::fs::File::open(entry.path())
                        && error.kind() != std::io::ErrorKind::NotFound
                    {
                        found.push(entry.path());
                    }
                }
                _ => {}
            }
        }
    }
    found
}
