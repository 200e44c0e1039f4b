//! Reads the files in which `record.sh` writes its records. Blocking.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use rustix::fs::{Mode, OFlags};
use surehook_core::files::if_exists;

use super::{NANOS_PER_SECOND, Records};

/// Not a record: its modification time is when the repository was moved into its watch.
pub const ARRIVAL_FILE: &str = "arrived";
/// The most bytes read from the records of one repository.
const BYTES_MAX: u64 = 32 * 1024 * 1024;

/// The records that one git process wrote, or several with the same process id.
pub struct RecordFile {
    pub path: PathBuf,
    pub bytes: Vec<u8>,
    /// The Unix time of the last write.
    pub modified_ns: i64,
    /// The time from the last write to the read. `None` if the write is in the future.
    pub age: Option<Duration>,
}

/// The directory that holds a repository's records.
pub fn directory(git_dir: &Path) -> PathBuf {
    git_dir.join("surehook-pushes")
}

impl Records {
    /// Lists whatever it cannot read in [`Self::unreadable`]. Such a file does not expire.
    #[expect(clippy::disallowed_methods, reason = "a record's age is measured by the clock that its hook read")]
    pub fn read(git_dir: &Path) -> Self {
        let directory = directory(git_dir);
        // Expiry must not delete files outside the repository.
        if directory.is_symlink() {
            return Self::default();
        }
        let read_ns = i64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX);
        let mut unreadable = Vec::new();
        let listed = list(&directory).unwrap_or_else(|error| {
            unreadable.push(describe(&directory, &error));
            Vec::new()
        });
        let mut bytes_left = BYTES_MAX;
        let files = listed.into_iter().filter_map(|(path, file)| {
            // Another capture may have deleted it since it was listed.
            let bytes = if_exists(read_up_to(&path, bytes_left)).unwrap_or_else(|error| {
                unreadable.push(describe(&path, &error));
                None
            })?;
            bytes_left -= bytes.len() as u64;
            let modified_ns = file.mtime().saturating_mul(NANOS_PER_SECOND).saturating_add(file.mtime_nsec());
            let age = file.modified().ok().and_then(|time| time.elapsed().ok());
            Some(RecordFile { path, bytes, modified_ns, age })
        });
        let records = Self::of_files(files, read_ns);
        if bytes_left == 0 {
            let path = directory.display();
            tracing::warn!(%path, "ignoring hook records beyond 32 MiB; their updates come from the refs and reflogs");
        }
        Self { unreadable, ..records }
    }
}

/// The files of records, in the order of their last writes.
fn list(directory: &Path) -> io::Result<Vec<(PathBuf, Metadata)>> {
    let mut files = Vec::new();
    for entry in if_exists(fs::read_dir(directory))?.into_iter().flatten() {
        let entry = entry?;
        files.extend(if_exists(entry.metadata())?.map(|file| (entry.path(), file)));
    }
    files.retain(|(path, file)| file.is_file() && !path.ends_with(ARRIVAL_FILE));
    files.sort_by_key(|(_, file)| (file.mtime(), file.mtime_nsec()));
    Ok(files)
}

fn describe(path: &Path, error: &io::Error) -> String {
    format!("cannot read the hook records in {}: {error}", path.display())
}

fn read_up_to(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut bytes = Vec::new();
    File::from(rustix::fs::open(path, flags, Mode::empty())?).take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}
