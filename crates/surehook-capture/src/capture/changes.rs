//! Finds the refs that may have changed since the last capture, so that a push does not read all the others.
//!
//! Git changes a ref by replacing or removing its loose file, or by replacing packed-refs. Comparing the metadata of
//! these files therefore also finds updates made by hooks or directly on disk, and keeps them in order with the push.
//! Whenever the comparison is inconclusive, the capture reads every ref.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use surehook_core::files::Version;
use surehook_core::model::repositories::cursor::HighWater;
use uuid::Uuid;

use super::refs::{absent_is_none, is_ref_name, ref_path};

/// Above this number of changed refs, reading all of them costs little more.
const CHANGED_MAX: usize = 1_000;
/// The most loose refs to remember across all repositories, at about 150 bytes each.
const REMEMBERED_MAX: usize = 200_000;

/// The versions of the files that hold a repository's refs.
pub(super) struct RefFiles {
    loose: HashMap<Vec<u8>, Version>,
    packed: Version,
    /// Changes when the repository is replaced or imported again.
    config: Version,
}

impl RefFiles {
    /// Lists the files without opening them. Blocking.
    pub(super) fn list(git_dir: &Path) -> io::Result<Self> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let mut loose = HashMap::new();
        let mut directories = vec![b"refs".to_vec()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(ref_path(git_dir, &directory))? {
                let entry = entry?;
                let name = [&directory[..], b"/", entry.file_name().as_bytes()].concat();
                match absent_is_none(entry.metadata())? {
                    Some(file) if file.is_symlink() => return Err(io::Error::other("a ref is a symbolic link")),
                    Some(file) if file.is_dir() => directories.push(name),
                    Some(file) => {
                        loose.insert(name, Version::of(&file, now));
                    }
                    None => {}
                }
            }
        }

        // packed-refs comes last, because Git writes it before removing the loose files that it packs.
        let version = |name: &str| {
            absent_is_none(fs::metadata(git_dir.join(name)))
                .map(|file| file.map_or(Version::Missing, |file| Version::of(&file, now)))
        };
        Ok(Self { loose, packed: version("packed-refs")?, config: version("config")? })
    }

    /// Adds refs that a capture recorded. One that was created after the listing could otherwise be deleted unnoticed.
    pub(super) fn include(&mut self, names: Vec<Vec<u8>>) {
        for name in names {
            self.loose.entry(name).or_insert(Version::Unknown);
        }
    }

    /// The refs that may differ from `earlier`, or `None` if all must be read.
    pub(super) fn changed_since(&self, mut earlier: Self) -> Option<Vec<Vec<u8>>> {
        if !self.packed.matches(earlier.packed) || !self.config.matches(earlier.config) {
            return None;
        }
        let mut changed = Vec::new();
        for (name, version) in &self.loose {
            if !earlier.loose.remove(name).is_some_and(|old| old.matches(*version)) {
                changed.push(name.clone());
            }
        }
        changed.extend(earlier.loose.into_keys());
        changed.retain(|name| is_ref_name(name));
        (changed.len() <= CHANGED_MAX).then_some(changed)
    }
}

/// For each repository, the listing taken before its last complete capture, and the sequence number after it.
#[derive(Default)]
pub(super) struct Checkpoints {
    repositories: HashMap<Uuid, Checkpoint>,
    remembered: usize,
}

enum Checkpoint {
    Valid(RefFiles, HighWater),
    /// The next capture must read every ref, even if a running one completes first.
    Invalidated,
}

impl Checkpoints {
    /// Removes the listing, so that a failed or cancelled capture leaves none. Returns it only if the database is still
    /// at `committed`: a restore or a capture by another process changes the cursors.
    pub(super) fn take(&mut self, repository_id: Uuid, committed: HighWater) -> Option<RefFiles> {
        self.remove(repository_id).filter(|(_, expected)| *expected == committed).map(|(files, _)| files)
    }

    /// Records that everything in `files` is captured.
    pub(super) fn save(&mut self, repository_id: Uuid, files: RefFiles, committed: HighWater) {
        if !self.repositories.contains_key(&repository_id) && self.remembered + files.loose.len() <= REMEMBERED_MAX {
            self.remembered += files.loose.len();
            self.repositories.insert(repository_id, Checkpoint::Valid(files, committed));
        }
    }

    /// Makes the next capture read every ref.
    pub(super) fn invalidate(&mut self, repository_id: Uuid) {
        self.remove(repository_id);
        self.repositories.insert(repository_id, Checkpoint::Invalidated);
    }

    fn remove(&mut self, repository_id: Uuid) -> Option<(RefFiles, HighWater)> {
        let Checkpoint::Valid(files, committed) = self.repositories.remove(&repository_id)? else { return None };
        self.remembered -= files.loose.len();
        Some((files, committed))
    }
}

#[cfg(test)]
mod tests {
    use surehook_core::files::TICK_MAX;

    use super::*;

    /// Lists the files once their timestamps are old enough to be trusted.
    fn settled(git_dir: &Path) -> RefFiles {
        loop {
            let files = RefFiles::list(git_dir).unwrap();
            if files.loose.values().all(|version| *version != Version::Unknown) {
                return files;
            }
            std::thread::sleep(TICK_MAX);
        }
    }

    #[test]
    fn only_changed_refs_are_selected() {
        let directory = tempfile::tempdir().unwrap();
        let git_dir = directory.path();
        let write = |name: &str| fs::write(git_dir.join(name), "value").unwrap();
        fs::create_dir_all(git_dir.join("refs/a")).unwrap();
        ["refs/a/idle", "refs/a/updated", "refs/deleted"].into_iter().for_each(write);
        let mut earlier = settled(git_dir);
        earlier.include(vec![b"refs/a/idle".to_vec(), b"refs/short-lived".to_vec()]);
        ["refs/a/updated", "refs/created", "refs/a/idle.lock"].into_iter().for_each(write);
        fs::remove_file(git_dir.join("refs/deleted")).unwrap();
        let later = settled(git_dir);
        let mut changed = later.changed_since(earlier).unwrap();
        changed.sort();
        assert_eq!(changed, ["refs/a/updated", "refs/created", "refs/deleted", "refs/short-lived"].map(Vec::from));

        write("packed-refs");
        assert_eq!(settled(git_dir).changed_since(later), None);
        let file = fs::metadata(git_dir.join("packed-refs")).unwrap();
        let recent = Version::of(&file, file.modified().unwrap().duration_since(UNIX_EPOCH).unwrap());
        assert!(!recent.matches(recent));
    }

    #[test]
    fn a_checkpoint_is_used_once_and_only_if_nothing_else_happened() {
        let files = || RefFiles { loose: HashMap::new(), packed: Version::Missing, config: Version::Missing };
        let id = Uuid::nil();
        let at = |sequence| HighWater { sequence, epoch: Uuid::nil() };
        let mut checkpoints = Checkpoints::default();
        checkpoints.save(id, files(), at(1));
        assert!(checkpoints.take(id, at(1)).is_some());
        assert!(checkpoints.take(id, at(1)).is_none());
        checkpoints.save(id, files(), at(1));
        assert!(checkpoints.take(id, at(2)).is_none());
        checkpoints.invalidate(id);
        checkpoints.save(id, files(), at(2));
        assert!(checkpoints.take(id, at(2)).is_none());
    }
}
