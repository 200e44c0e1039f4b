//! Removes old, captured lines from the start of a reflog, under Git's lock for the ref. Blocking.
//!
//! The cursor's line is kept, so that its position can be found again. The new first line is never a creation, which
//! would make the ref appear recreated.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::reflog::{Log, Position, is_fully_captured};
use super::refs::ref_path;
use super::snapshot::log_path;

/// Recently written reflogs are skipped, because lines from the same second can be identical.
const QUIET: Duration = Duration::from_secs(60);
/// The temporary file. One name suffices, because reflogs are trimmed one at a time.
const NEW_LOG: &str = "surehook-log";

/// The lines of a reflog that may be removed.
#[derive(Clone, Copy, Debug)]
pub enum Removable {
    /// All before the one that ends here, if that is the last.
    Before(Position),
    /// All but the last. For refs that are not captured, such as HEAD.
    All,
}

/// The outcome of [`trim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trimmed {
    /// This many bytes were removed.
    Bytes(u64),
    /// No line is old enough, or the reflog has uncaptured lines.
    Nothing,
    /// The ref is locked or was written recently.
    Busy,
}

/// The offset of the first line to keep.
pub fn keep_from(log: &[u8], captured: Removable, older_than_s: i64, kind: gix::hash::Kind) -> io::Result<u64> {
    if let Removable::Before(position) = captured
        && (position.line_hash.is_none() || !is_fully_captured(log, log.len() as u64, &position, kind)?)
    {
        return Ok(0);
    }
    let lines = Log::read(log, None, kind)?.lines;
    let is_old = |line: &super::reflog::Line| line.update.as_ref().is_some_and(|update| update.seconds < older_than_s);
    let may_be_first = |line: &super::reflog::Line| line.update.as_ref().is_some_and(|update| !update.old.is_null());
    let old = lines.iter().take_while(|line| is_old(line)).count();
    let first = (1..lines.len()).take_while(|first| *first <= old).filter(|first| may_be_first(&lines[*first])).last();
    Ok(first.map_or(0, |first| lines[first - 1].place.offset))
}

/// Trims the reflog of one ref. The file is replaced atomically.
pub fn trim(
    git_dir: &Path,
    name: &[u8],
    captured: Removable,
    older_than_s: i64,
    kind: gix::hash::Kind,
) -> io::Result<Trimmed> {
    // Most reflogs have nothing to remove, which needs no lock to find out.
    let path = log_path(git_dir, name);
    if keep_from(&read(&path)?, captured, older_than_s, kind)? == 0 {
        return Ok(Trimmed::Nothing);
    }

    let Some(_lock) = RefLock::take(git_dir, name)? else { return Ok(Trimmed::Busy) };
    let metadata = fs::metadata(&path)?;
    if !metadata.modified()?.elapsed().is_ok_and(|passed| passed > QUIET) {
        return Ok(Trimmed::Busy);
    }

    // Git may have appended to the reflog before the lock was taken, so it is read again.
    let log = read(&path)?;
    let from = keep_from(&log, captured, older_than_s, kind)?;
    let (Ok(keep), true) = (usize::try_from(from), from > 0) else { return Ok(Trimmed::Nothing) };

    // A crash leaves either the old or the new reflog whole.
    let new = git_dir.join(NEW_LOG);
    let mut file = OpenOptions::new().create(true).truncate(true).write(true).open(&new)?;
    file.write_all(&log[keep..])?;
    file.set_permissions(fs::Permissions::from_mode(metadata.permissions().mode()))?;
    file.sync_all()?;
    fs::rename(&new, &path)?;
    File::open(path.parent().unwrap_or(git_dir))?.sync_all()?;
    Ok(Trimmed::Bytes(from))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::IsADirectory | io::ErrorKind::NotADirectory
            ) =>
        {
            Ok(Vec::new())
        }
        other => other,
    }
}

/// The lock that git takes before it writes a ref and its log.
struct RefLock(PathBuf);

impl RefLock {
    fn take(git_dir: &Path, name: &[u8]) -> io::Result<Option<Self>> {
        let mut path = ref_path(git_dir, name).into_os_string();
        path.push(".lock");
        let path = PathBuf::from(path);
        // The directory of a packed ref may not exist.
        fs::create_dir_all(path.parent().unwrap_or(git_dir))?;
        match OpenOptions::new().create_new(true).write(true).open(&path) {
            Ok(_) => Ok(Some(Self(path))),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Drop for RefLock {
    fn drop(&mut self) {
        // If this fails, the file is removed later as a stale lock.
        let _ = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIND: gix::hash::Kind = gix::hash::Kind::Sha1;

    fn log(entries: &[(char, char, u32)]) -> Vec<u8> {
        let line = |(old, new, seconds): &(char, char, u32)| {
            let id = |digit: &char| digit.to_string().repeat(40);
            format!("{} {} n <e@x> {seconds} +0000\tpush\n", id(old), id(new)).into_bytes()
        };
        entries.iter().flat_map(line).collect()
    }

    fn lines_left(bytes: &[u8], captured: Removable, older_than_s: i64) -> usize {
        let from = usize::try_from(keep_from(bytes, captured, older_than_s, KIND).unwrap()).unwrap();
        bytes[from..].split_inclusive(|byte| *byte == b'\n').count()
    }

    #[test]
    fn only_old_captured_lines_are_removed() {
        let bytes = log(&[('0', 'a', 1), ('a', 'b', 2), ('b', 'c', 3), ('c', 'd', 9)]);
        let positions: Vec<Position> =
            Log::read(bytes.as_slice(), None, KIND).unwrap().lines.iter().map(|line| line.place).collect();
        let captured = Removable::Before(positions[3]);
        assert_eq!(lines_left(&bytes, captured, 1), 4);
        assert_eq!(lines_left(&bytes, captured, 3), 2);
        assert_eq!(lines_left(&bytes, captured, 100), 1);
        assert_eq!(lines_left(&bytes, Removable::Before(positions[2]), 100), 4, "a line is not captured yet");
        assert_eq!(lines_left(&bytes, Removable::Before(Position::START), 100), 4);
        assert_eq!(lines_left(&bytes, Removable::All, 100), 1);
        let recreated = log(&[('0', 'a', 1), ('a', 'b', 2), ('0', 'c', 3)]);
        assert_eq!(lines_left(&recreated, Removable::All, 100), 2, "no creation may come first");
        let garbage = [b"garbage\n".to_vec(), bytes].concat();
        assert_eq!(lines_left(&garbage, Removable::All, 100), 5, "malformed lines are kept");
    }

    #[test]
    fn a_log_is_rewritten_under_the_lock_of_its_ref() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("logs/refs/heads/main");
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let bytes = log(&[('0', 'a', 1), ('a', 'b', 2), ('b', 'c', 3)]);
        fs::write(&path, &bytes).unwrap();
        let trim = || trim(directory.path(), b"refs/heads/main", Removable::All, 100, KIND).unwrap();
        assert_eq!(trim(), Trimmed::Busy, "written just now");
        File::open(&path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let lock = directory.path().join("refs/heads/main.lock");
        File::create(&lock).unwrap();
        assert_eq!(trim(), Trimmed::Busy, "locked");
        fs::remove_file(&lock).unwrap();
        let gone = bytes.len() as u64 / 3 * 2;
        assert_eq!(trim(), Trimmed::Bytes(gone));
        assert_eq!(fs::read(&path).unwrap(), bytes[bytes.len() / 3 * 2..]);
        assert_eq!(trim(), Trimmed::Nothing);
        assert!(!lock.exists());
    }
}
