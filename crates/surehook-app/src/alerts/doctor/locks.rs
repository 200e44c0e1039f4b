//! Finds lock files that a killed git process may have left.

use std::path::{Path, PathBuf};
use std::time::Duration;

use surehook_core::model::alerts::problem::{Cause, Kind, Problem};
use surehook_git::stale;
use surehook_store::repositories::{Origin, Repository};

use super::Finding;

/// A lock younger than this may belong to a running git process.
pub(super) const AGE: Duration = Duration::from_secs(60);
const NAMED_MAX: usize = 10;

pub(super) fn check(repository: &Repository, git_dir: &Path) -> Option<Finding> {
    let locks = stale_locks(git_dir);
    let name = &repository.name;
    let paths = Vec::from_iter(locks.iter().take(NAMED_MAX).map(|lock| lock.display().to_string())).join(", ");
    let details = format!("pushes to {name} are blocked by a lock that is older than a minute: {paths}");
    let problem = Problem::new(Kind::RefLocked, repository.repository_id, name, details).with_cause(Cause::Locked);
    // The server removes the stale locks of a hosted repository before each push.
    let problem = Problem { is_tentative: repository.origin == Origin::Hosted, ..problem };
    (!locks.is_empty()).then(|| Finding::problem(problem))
}

/// The old lock files of refs and the config. Unreadable directories are skipped.
fn stale_locks(git_dir: &Path) -> Vec<PathBuf> {
    let mut locks = stale::ref_locks(git_dir).unwrap_or_default();
    locks.push(git_dir.join("config.lock"));
    locks.retain(|path| stale::is_older(path, AGE));
    locks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_ref_locks_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let heads = directory.path().join("refs/heads/team");
        std::fs::create_dir_all(&heads).unwrap();
        let old = std::fs::File::create(heads.join("main.lock")).unwrap();
        std::fs::File::create(heads.join("young.lock")).unwrap();
        std::fs::File::create(heads.join("main")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let packed = std::fs::File::create(directory.path().join("packed-refs.lock")).unwrap();
        for file in [old, packed] {
            file.set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        let found = stale_locks(directory.path());
        assert_eq!(found, [directory.path().join("packed-refs.lock"), heads.join("main.lock")]);
        assert!(stale_locks(&directory.path().join("none")).is_empty());
    }
}
