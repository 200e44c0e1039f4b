//! Chooses a repository's maintenance tasks by comparing file counts with thresholds. Blocks, and writes only
//! timestamps.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use surehook_core::config::file::MaintenanceConfig;
use surehook_core::files::if_exists;
use surehook_core::model::repositories::maintenance::Task;

/// The modification time of this file records the last full repack.
pub const STAMP_FILE: &str = "surehook-upkeep";
/// Object ids are uniformly distributed, so one of the 256 directories is a fair sample.
const SAMPLE_DIRECTORY: &str = "objects/17";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A repository's file counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Counts {
    /// Loose refs.
    pub loose_refs: usize,
    /// Packs.
    pub packs: usize,
    /// Loose objects, estimated from a sample.
    pub loose_objects: usize,
    /// The time since the last full repack, if there was one.
    pub since_full_repack: Option<Duration>,
    /// Whether objects have been added since, or are waiting to expire.
    pub changed_since: bool,
}

/// Counts files. A repository without a stamp gets one now, so its first full repack comes after a whole interval.
pub(super) fn count(git_dir: &Path) -> io::Result<Counts> {
    let stamp = git_dir.join(STAMP_FILE);
    let repacked_at = if_exists(fs::metadata(&stamp))?.map(|found| found.modified()).transpose()?;
    if repacked_at.is_none() {
        set_stamp(git_dir)?;
    }
    let mut packs = 0;
    let mut has_cruft = false;
    for entry in read_dir(&git_dir.join("objects/pack"))? {
        let name = entry?.file_name();
        let end = Path::new(&name).extension();
        packs += usize::from(end.is_some_and(|end| end == "pack"));
        has_cruft |= end.is_some_and(|end| end == "mtimes");
    }
    let newest = newest_change(&git_dir.join("objects"))?;
    Ok(Counts {
        loose_refs: count_files(&git_dir.join("refs"))?,
        packs,
        loose_objects: read_dir(&git_dir.join(SAMPLE_DIRECTORY))?.count() * 256,
        since_full_repack: repacked_at.and_then(|at| at.elapsed().ok()),
        changed_since: has_cruft || repacked_at.is_none_or(|at| newest.is_some_and(|newest| newest > at)),
    })
}

/// Records that a full repack has just finished.
pub(super) fn set_stamp(git_dir: &Path) -> io::Result<()> {
    fs::write(git_dir.join(STAMP_FILE), "")
}

/// Touches every pack except cruft packs. Git expires an object by the age of its pack, not by how long it has been
/// unreachable.
pub(super) fn renew_packs(git_dir: &Path) -> io::Result<()> {
    #[expect(clippy::disallowed_methods, reason = "git compares the times of files with this machine's clock")]
    let now = SystemTime::now();
    for file in read_dir(&git_dir.join("objects/pack"))? {
        let path = file?.path();
        if path.extension().is_none_or(|end| end != "pack") || path.with_extension("mtimes").exists() {
            continue;
        }
        match File::open(&path).and_then(|file| file.set_modified(now)) {
            // Another user created this pack by hand, so it keeps its age.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                tracing::warn!(pack = %path.display(), "cannot touch a pack that another user owns");
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// The tasks that are due, in execution order.
pub(super) fn plan(counts: &Counts, config: &MaintenanceConfig) -> Vec<Task> {
    let whole_every = DAY * u32::from(config.full_repack_days);
    let whole = counts.changed_since && counts.since_full_repack.is_some_and(|ago| ago >= whole_every);
    let many = counts.packs > config.packs_max || counts.loose_objects > config.loose_objects_max;
    let mut tasks = Vec::new();
    if whole {
        tasks.push(Task::TrimLogs);
    }
    if counts.loose_refs > config.loose_refs_max {
        tasks.push(Task::PackRefs);
    }
    if whole {
        tasks.push(Task::RepackAll);
    } else if many {
        tasks.push(Task::Repack);
    }
    tasks
}

/// The latest modification time of the object directories.
fn newest_change(objects: &Path) -> io::Result<Option<SystemTime>> {
    let mut newest = None;
    for entry in read_dir(objects)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() && entry.file_name() != "info" {
            newest = newest.max(Some(entry.metadata()?.modified()?));
        }
    }
    Ok(newest)
}

fn count_files(directory: &Path) -> io::Result<usize> {
    let mut count = 0;
    for entry in read_dir(directory)? {
        let entry = entry?;
        count += if entry.file_type()?.is_dir() { count_files(&entry.path())? } else { 1 };
    }
    Ok(count)
}

/// Lists a directory. A missing one is empty.
fn read_dir(directory: &Path) -> io::Result<impl Iterator<Item = io::Result<fs::DirEntry>>> {
    Ok(if_exists(fs::read_dir(directory))?.into_iter().flatten())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_planned_when_thresholds_are_exceeded() {
        let config = MaintenanceConfig::default();
        let maintained = Counts {
            loose_refs: 1000,
            packs: 50,
            loose_objects: 6700,
            since_full_repack: Some(DAY),
            changed_since: true,
        };
        assert_eq!(plan(&maintained, &config), []);
        assert_eq!(plan(&Counts { loose_refs: 1001, ..maintained }, &config), [Task::PackRefs]);
        assert_eq!(plan(&Counts { packs: 51, ..maintained }, &config), [Task::Repack]);
        assert_eq!(plan(&Counts { loose_objects: 6701, ..maintained }, &config), [Task::Repack]);
        let due = Counts { since_full_repack: Some(DAY * 7), packs: 51, ..maintained };
        assert_eq!(plan(&due, &config), [Task::TrimLogs, Task::RepackAll]);
        assert_eq!(plan(&Counts { changed_since: false, packs: 1, ..due }, &config), []);
    }

    #[test]
    fn files_are_counted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        for name in ["refs/heads/team", "objects/pack", "objects/17"] {
            fs::create_dir_all(path.join(name)).unwrap();
        }
        for name in
            ["refs/heads/team/a", "refs/heads/b", "objects/pack/pack-1.pack", "objects/pack/pack-1.idx", "objects/17/x"]
        {
            fs::write(path.join(name), "").unwrap();
        }
        let counts = count(path).unwrap();
        assert_eq!(
            (counts.loose_refs, counts.packs, counts.loose_objects, counts.since_full_repack),
            (2, 1, 256, None)
        );
        fs::File::open(path.join(STAMP_FILE)).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let counts = count(path).unwrap();
        assert!(counts.since_full_repack.is_some_and(|ago| ago > DAY * 7) && counts.changed_since);
    }
}
