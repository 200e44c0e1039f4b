//! Checks that the server's account can use the files in its data directory that a push needs.
//! A file inside a repository is a problem of that repository alone.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use surehook_capture::capture::storage::STORAGE_ID_FILE;
use surehook_core::model::alerts::problem::{Cause, Kind, Member, Problem};
use surehook_git::owner::{Owner, Relation};
use surehook_git::{lock, ref_lock};
use surehook_store::repositories::{self, Origin, Repository};
use uuid::Uuid;

use super::disks::local_storages;
use super::{Finding, Purpose, on_disk};
use crate::wording::shell_quote;
use crate::{App, AppError};

/// Files beyond this limit go unchecked. A push that needs them still reports its failure.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(30);
const READ_WRITE: Access = Access::READ_OK.union(Access::WRITE_OK);
const MODIFY_DIRECTORY: Access = READ_WRITE.union(Access::EXEC_OK);

/// A file that the account cannot use.
struct Denied(PathBuf, Errno);

/// The first such file in each part of a data directory.
struct DeniedFiles {
    /// Every push needs it.
    shared: Option<Denied>,
    /// By the directory of a repository, or of a group of repositories.
    groups: HashMap<PathBuf, Denied>,
}

pub(super) async fn check(app: &App, purpose: Purpose) -> Result<Vec<Finding>, AppError> {
    let storages = local_storages(app).await?;
    let is_server = app.served_storage_id().is_some();
    // A report leaves half of its time for the rest of the check.
    let time_max = if purpose == Purpose::Report { super::time_limit() / 2 } else { SEARCH_TIME_MAX };
    let mut findings = Vec::new();
    for (id, root) in storages {
        let path = root.clone();
        let Some((account, denied)) = on_disk(&path, move || search_storage(&root, is_server, time_max)).await? else {
            continue;
        };
        let mut hosted = Vec::new();
        if !denied.groups.is_empty() {
            hosted = repositories::list_of_storage(&app.database, id).await?;
            hosted.retain(|repository| repository.origin == Origin::Hosted && repository.state.is_followed());
        }
        let root = path.clone();
        findings.extend(on_disk(&path, move || evaluate(id, &root, account, &denied, &hosted)).await?);
    }
    Ok(findings)
}

/// Returns the account that was checked, and what it cannot use. `None` if this process cannot act as that account.
fn search_storage(root: &Path, is_server: bool, time_max: Duration) -> Option<(Owner, DeniedFiles)> {
    let data = root.parent()?;
    let owner = Owner::of(data).ok()?;
    let account = match owner.relation() {
        Relation::Stranger if is_server => Owner::of_process(),
        Relation::Stranger => return None,
        Relation::Same | Relation::Root => owner,
    };
    let search = || {
        // An owner that cannot reach its directory does not run the server.
        access(data, Access::EXEC_OK)?;
        let embedded = ["postgres.lock", "postgres.users", "postgres.log"];
        let found = embedded.iter().try_for_each(|name| require(&data.join(name), READ_WRITE));
        let mut groups = HashMap::new();
        let shared = found.and_then(|()| search_group(root, Instant::now() + time_max, &mut groups)).err();
        Ok::<_, io::Error>(DeniedFiles { shared, groups })
    };
    Some((account, account.act(search).ok()?))
}

fn evaluate(
    storage_id: Uuid,
    root: &Path,
    account: Owner,
    denied: &DeniedFiles,
    hosted: &[Repository],
) -> Vec<Finding> {
    if let Some(shared) = &denied.shared {
        return vec![describe(Problem::new(Kind::FilesInaccessible, storage_id, "", ""), shared, root, account)];
    }
    let mut findings = Vec::new();
    for repository in hosted {
        let Repository { repository_id: id, name, .. } = repository;
        let git_dir = repository.git_dir(root);
        if let Some(file) = git_dir.ancestors().find_map(|directory| denied.groups.get(directory)) {
            // With a member that differs from its subject, the alert explains only those of this repository.
            let problem = Problem::new(Kind::FilesInaccessible, format!("{id}:files"), name, format!("{name}: "));
            findings.push(describe(problem.with_members([Member::new(id, name)]), file, root, account));
        }
    }
    findings
}

/// Adds the cause and the repair to a problem.
fn describe(mut problem: Problem, Denied(path, errno): &Denied, root: &Path, account: Owner) -> Finding {
    let tree = shell_quote(if path.starts_with(root) { root } else { path.as_path() });
    let name = account.name();
    let repair = match Owner::of(path) {
        _ if *errno == Errno::ROFS => "remount its file system for writing".to_owned(),
        Ok(found) if found.user == account.user => format!("run: chmod -R u+rwX {tree}"),
        // The account has no name.
        _ if name.contains(' ') => format!("as root, run: chown -R {}:{} {tree}", account.user, account.group),
        _ => format!("as root, run: chown -R {name}: {tree}"),
    };
    let node = surehook_core::config::node_name();
    problem.details += &format!("{name} cannot use {} on {node}; {repair}", path.display());
    let cause = if *errno == Errno::ROFS { Cause::ReadOnly } else { Cause::PermissionDenied };
    Finding::problem(problem.with_cause(cause)).with_advice(format!("To repair it, {repair}")).with_check("files")
}

/// Searches the storage's root, or a directory that groups repositories. Adds the faults of its subdirectories to `groups`.
fn search_group(directory: &Path, deadline: Instant, groups: &mut HashMap<PathBuf, Denied>) -> Result<(), Denied> {
    require(directory, MODIFY_DIRECTORY)?;
    for (path, name, is_directory) in entries(directory).take_while(|_| Instant::now() < deadline) {
        match name.as_str() {
            ref_lock::FILE => require(&path, READ_WRITE)?,
            STORAGE_ID_FILE if !is_directory => require(&path, Access::READ_OK)?,
            _ => {}
        }
        let searched = match name.as_str() {
            _ if is_directory && name.ends_with(".git") => search_repository(&path),
            _ if !is_directory || name.starts_with('.') || name == "lost+found" => Ok(()),
            _ => search_group(&path, deadline, groups),
        };
        if let Err(denied) = searched {
            groups.insert(path, denied);
        }
    }
    Ok(())
}

/// Git replaces most files by renaming, so only directories, reflogs and the lock file must be writable.
fn search_repository(git_dir: &Path) -> Result<(), Denied> {
    require(git_dir, MODIFY_DIRECTORY)?;
    require(&git_dir.join(lock::LOCK_FILE), Access::WRITE_OK)?;
    for name in ["HEAD", "config", "packed-refs"] {
        require(&git_dir.join(name), Access::READ_OK)?;
    }
    require(&git_dir.join("objects"), MODIFY_DIRECTORY)?;
    for (path, name, is_directory) in entries(&git_dir.join("objects")) {
        if is_directory && name.len() == 2 {
            require(&path, MODIFY_DIRECTORY)?;
        }
    }
    search_tree(&git_dir.join("objects/pack"), Access::READ_OK)?;
    search_tree(&git_dir.join("refs"), Access::READ_OK)?;
    search_tree(&git_dir.join("logs"), READ_WRITE)
}

fn search_tree(directory: &Path, file_access: Access) -> Result<(), Denied> {
    require(directory, MODIFY_DIRECTORY)?;
    for (path, name, is_directory) in entries(directory) {
        if is_directory {
            search_tree(&path, file_access)?;
        } else if !name.starts_with("tmp_") && !name.ends_with(".lock") {
            require(&path, file_access)?;
        }
    }
    Ok(())
}

/// Each entry's path and name, and whether it is a directory.
fn entries(directory: &Path) -> impl Iterator<Item = (PathBuf, String, bool)> + use<> {
    directory.read_dir().into_iter().flatten().flatten().map(|entry| {
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        (entry.path(), entry.file_name().to_string_lossy().into_owned(), is_directory)
    })
}

/// A missing file is no problem of this kind.
fn require(path: &Path, needed: Access) -> Result<(), Denied> {
    match access(path, needed) {
        Err(errno @ (Errno::ACCESS | Errno::PERM | Errno::ROFS)) => Err(Denied(path.to_owned(), errno)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_ends_at_its_deadline() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("app.git")).unwrap();
        // Not even root can search a file.
        std::fs::write(root.path().join("app.git/objects"), "").unwrap();
        for (time_left, expected) in [(SEARCH_TIME_MAX, 1), (Duration::ZERO, 0)] {
            let mut groups = HashMap::new();
            assert!(search_group(root.path(), Instant::now() + time_left, &mut groups).is_ok());
            assert_eq!(groups.len(), expected);
        }
    }
}
