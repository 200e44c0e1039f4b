//! Reads a repository's loose and packed refs.
//!
//! Unlike a general-purpose reader, it reports an unreadable ref as unknown instead of deleted, and it has no cache
//! that depends on modification times.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use gix::ObjectId;
use gix::bstr::ByteSlice;

/// Directories below refs/ that are nested deeper than this are not followed.
const DEPTH_MAX: usize = 512;
/// A loose ref file is never longer than the longest symbolic name.
const FILE_BYTES_MAX: u64 = 8 * 1024;

/// The state of a ref on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RefState {
    /// The ref does not exist.
    Absent,
    /// An object id.
    Value(ObjectId),
    /// The name of another ref.
    Symbolic,
    /// The ref is unreadable, for this reason.
    Unknown(String),
}

/// The refs of one repository, as far as they could be read.
#[derive(Clone, Debug, Default)]
pub struct Refs {
    found: BTreeMap<Vec<u8>, RefState>,
    /// Name prefixes that could not be read, with the reason. The empty prefix represents packed-refs.
    read_errors: Vec<(Vec<u8>, String)>,
}

impl Refs {
    /// Reads all refs, loose before packed: git writes a packed ref before it removes the loose one, and removes the packed
    /// one before the loose, so a ref that exists all the time is seen.
    pub fn read(git_dir: &Path, kind: gix::hash::Kind) -> Self {
        let mut refs = Self::default();
        refs.read_directory(&git_dir.join("refs"), b"refs".to_vec(), kind, 0);
        match read_packed(git_dir, kind) {
            Ok(packed) => {
                for (name, value) in packed {
                    refs.found.entry(name).or_insert_with(|| packed_state(git_dir, value));
                }
            }
            Err(reason) => refs.read_errors.push((Vec::new(), reason)),
        }
        refs
    }

    /// The state of a ref.
    pub fn state(&self, name: &[u8]) -> RefState {
        if let Some(state) = self.found.get(name) {
            return state.clone();
        }
        match self.read_errors.iter().find(|(prefix, _)| name.starts_with(prefix)) {
            Some((_, reason)) => RefState::Unknown(reason.clone()),
            None => RefState::Absent,
        }
    }

    /// Whether the ref was found.
    pub fn contains(&self, name: &[u8]) -> bool {
        self.found.contains_key(name)
    }

    /// The names of all refs found.
    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.found.keys().map(Vec::as_slice)
    }

    /// The errors from reading directories and packed-refs.
    pub fn doubts(&self) -> impl Iterator<Item = &str> {
        self.read_errors.iter().map(|(_, reason)| reason.as_str())
    }

    /// The error from reading packed-refs or `refs/` itself, which leaves every missing ref unknown.
    pub fn doubt_of_all(&self) -> Option<&str> {
        let of_all = |prefix: &[u8]| b"refs/".starts_with(prefix);
        self.read_errors.iter().find(|(prefix, _)| of_all(prefix)).map(|(_, reason)| reason.as_str())
    }

    fn read_directory(&mut self, directory: &Path, name: Vec<u8>, kind: gix::hash::Kind, depth: usize) {
        let read_error =
            |error: io::Error| ([name.as_slice(), b"/"].concat(), format!("{}: {error}", directory.display()));
        if depth > DEPTH_MAX {
            self.read_errors.push(read_error(io::Error::other("nested too deep")));
            return;
        }

        let entries = match std::fs::read_dir(directory) {
            Ok(entries) => entries,
            // Git removes an empty directory when a ref needs its name.
            Err(error) if error.kind() == io::ErrorKind::NotFound && depth > 0 => return,
            Err(error) => {
                self.read_errors.push(read_error(error));
                return;
            }
        };

        for entry in entries {
            let entry = match entry {
                Ok(entry) => entry,
                Err(error) => {
                    self.read_errors.push(read_error(error));
                    return;
                }
            };

            let child = [name.as_slice(), b"/", entry.file_name().as_bytes()].concat();
            let is_directory =
                entry.file_type().map(|kind| if kind.is_symlink() { entry.path().is_dir() } else { kind.is_dir() });
            match is_directory {
                Ok(true) => self.read_directory(&entry.path(), child, kind, depth + 1),
                // Lock files and editor backups are not valid ref names.
                _ if !is_ref_name(&child) => {}
                _ => match read_loose_file(&entry.path(), kind) {
                    RefState::Absent => {}
                    state => {
                        self.found.insert(child, state);
                    }
                },
            }
        }
    }
}

/// Reads only these refs: loose, then packed, then loose again, to catch a ref that was unpacked in between.
pub fn read_some<'a>(
    git_dir: &Path,
    kind: gix::hash::Kind,
    names: impl IntoIterator<Item = &'a [u8]>,
) -> BTreeMap<&'a [u8], RefState> {
    let mut states: BTreeMap<&[u8], RefState> =
        names.into_iter().map(|name| (name, read_loose(git_dir, kind, name))).collect();
    if states.values().any(|state| *state == RefState::Absent) {
        let packed = read_packed(git_dir, kind);
        for (name, state) in states.iter_mut().filter(|(_, state)| **state == RefState::Absent) {
            *state = read_loose(git_dir, kind, name);
            if *state == RefState::Absent {
                *state = match &packed {
                    Ok(packed) => packed.get(*name).map_or(RefState::Absent, |value| packed_state(git_dir, *value)),
                    Err(reason) => RefState::Unknown(reason.clone()),
                };
            }
        }
    }
    states
}

/// Reads one loose ref. An `Absent` ref may still be in packed-refs.
pub fn read_loose(git_dir: &Path, kind: gix::hash::Kind, name: &[u8]) -> RefState {
    read_loose_file(&ref_path(git_dir, name), kind)
}

/// The path of a loose ref.
pub fn ref_path(git_dir: &Path, name: &[u8]) -> PathBuf {
    git_dir.join(OsStr::from_bytes(name))
}

/// Opens a file for reading, without blocking if the repository's owner has replaced it with a named pipe.
pub(super) fn open_file(path: &Path) -> io::Result<std::fs::File> {
    let flags = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
    std::fs::OpenOptions::new().read(true).custom_flags(flags).open(path)
}

/// Maps the errors for a missing file to `None`.
pub(super) fn absent_is_none<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether git accepts this as the full name of a ref.
pub fn is_ref_name(name: &[u8]) -> bool {
    name.starts_with(b"refs/") && gix::validate::reference::name(name.as_bstr()).is_ok()
}

fn read_loose_file(path: &Path, kind: gix::hash::Kind) -> RefState {
    let unknown = |reason: &dyn std::fmt::Display| RefState::Unknown(format!("{}: {reason}", path.display()));

    // Old versions of Git stored symbolic refs as symbolic links.
    if let Ok(target) = std::fs::read_link(path)
        && target.as_os_str().as_bytes().starts_with(b"refs/")
    {
        return RefState::Symbolic;
    }

    let mut text = Vec::new();
    if let Err(error) = open_file(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut text)) {
        return match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory | io::ErrorKind::IsADirectory => RefState::Absent,
            _ => unknown(&error),
        };
    }
    if text.starts_with(b"ref:") {
        return RefState::Symbolic;
    }

    // An object id can be followed only by white space.
    let digits = kind.len_in_hex();
    if text.len() < digits || text.get(digits).is_some_and(|byte| !byte.is_ascii_whitespace()) {
        return unknown(&"not a valid object id");
    }
    match ObjectId::from_hex(&text[..digits]) {
        Ok(value) if !value.is_null() => RefState::Value(value),
        _ => unknown(&"not a valid object id"),
    }
}

/// Git never writes a null id, and capture would take it for a deletion.
fn packed_state(git_dir: &Path, value: ObjectId) -> RefState {
    if value.is_null() {
        return RefState::Unknown(format!("{}: not a valid object id", git_dir.join("packed-refs").display()));
    }
    RefState::Value(value)
}

pub(super) fn read_packed(git_dir: &Path, kind: gix::hash::Kind) -> Result<BTreeMap<Vec<u8>, ObjectId>, String> {
    let path = git_dir.join("packed-refs");
    let mut bytes = Vec::new();
    match open_file(&path).and_then(|mut file| file.read_to_end(&mut bytes)) {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(format!("{}: {error}", path.display())),
    };
    parse_packed(&bytes, kind).map_err(|line| format!("{}: line {line} is damaged", path.display()))
}

/// Parses packed-refs. The error is the number of the first malformed line.
fn parse_packed(bytes: &[u8], kind: gix::hash::Kind) -> Result<BTreeMap<Vec<u8>, ObjectId>, usize> {
    let digits = kind.len_in_hex();
    let mut refs = BTreeMap::new();
    for (index, line) in bytes.split_inclusive(|byte| *byte == b'\n').enumerate() {
        let line = line.strip_suffix(b"\n").ok_or(index + 1)?;

        // Skip the header, and the lines with the commit of an annotated tag.
        if line.starts_with(b"#") || line.starts_with(b"^") || line.is_empty() {
            continue;
        }

        if line.len() < digits + 2 || line[digits] != b' ' {
            return Err(index + 1);
        }
        let value = ObjectId::from_hex(&line[..digits]).map_err(|_| index + 1)?;
        let name = &line[digits + 1..];
        let name = name.strip_suffix(b"\r").unwrap_or(name);
        if is_ref_name(name) {
            refs.insert(name.to_vec(), value);
        }
    }
    Ok(refs)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const KIND: gix::hash::Kind = gix::hash::Kind::Sha1;

    fn id(digit: char) -> String {
        digit.to_string().repeat(40)
    }

    fn value(digit: char) -> RefState {
        RefState::Value(ObjectId::from_hex(id(digit).as_bytes()).unwrap())
    }

    fn put(directory: &Path, name: &[u8], text: &str) {
        let path = ref_path(directory, name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    #[test]
    fn loose_refs_override_packed_refs() {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path();
        put(dir, b"refs/heads/both", &format!("{}\n", id('b')));
        put(
            dir,
            b"packed-refs",
            &format!("# pack-refs with: peeled\n{} refs/heads/both\n{} refs/tags/t\n^{}\n", id('a'), id('c'), id('d')),
        );
        let refs = Refs::read(dir, KIND);
        assert_eq!(refs.state(b"refs/heads/both"), value('b'));
        assert_eq!(refs.state(b"refs/tags/t"), value('c'));
        assert_eq!(refs.state(b"refs/heads/none"), RefState::Absent);
        let names: [&[u8]; 3] = [b"refs/heads/both", b"refs/tags/t", b"refs/heads/none"];
        let some = read_some(dir, KIND, names);
        assert_eq!(some.into_values().collect::<Vec<_>>(), [value('b'), RefState::Absent, value('c')]);
    }

    #[test]
    fn files_that_are_not_refs_are_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path();
        put(dir, b"refs/heads/caf\xe9", &id('a'));
        put(dir, b"refs/heads/x.lock", &id('a'));
        put(dir, b"refs/heads/x~", &id('a'));
        put(dir, b"worktrees/w/refs/bisect/bad", &id('a'));
        put(dir, b"refs/heads/link", "ref: refs/heads/main\n");
        fs::create_dir_all(dir.join("refs/heads/empty/directory")).unwrap();
        std::os::unix::fs::symlink("refs/heads/main", dir.join("refs/heads/old-link")).unwrap();
        let refs = Refs::read(dir, KIND);
        assert_eq!(
            refs.names().collect::<Vec<_>>(),
            [b"refs/heads/caf\xe9".as_slice(), b"refs/heads/link", b"refs/heads/old-link"]
        );
        assert_eq!(refs.state(b"refs/heads/caf\xe9"), value('a'));
        assert_eq!(refs.state(b"refs/heads/link"), RefState::Symbolic);
        assert_eq!(refs.state(b"refs/heads/old-link"), RefState::Symbolic);
        assert_eq!(refs.state(b"refs/heads/empty"), RefState::Absent);
    }

    #[test]
    fn a_null_id_in_packed_refs_makes_only_that_ref_unknown() {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path();
        put(dir, b"packed-refs", &format!("{} refs/heads/good\n{} refs/heads/null\n", id('a'), id('0')));
        fs::create_dir(dir.join("refs")).unwrap();
        let refs = Refs::read(dir, KIND);
        let name = b"refs/heads/null".as_slice();
        assert!(matches!(refs.state(name), RefState::Unknown(_)));
        assert_eq!(read_some(dir, KIND, [name])[name], refs.state(name));
        assert_eq!(refs.state(b"refs/heads/good"), value('a'));
    }

    #[test]
    fn an_unreadable_ref_is_unknown_not_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path();
        put(dir, b"refs/heads/empty", "");
        put(dir, b"refs/heads/zeros", &id('0'));
        put(dir, b"refs/heads/short", "abc");
        put(dir, b"packed-refs", &format!("{} refs/heads/cut", id('a')));
        let refs = Refs::read(dir, KIND);
        for name in
            [b"refs/heads/empty".as_slice(), b"refs/heads/zeros", b"refs/heads/short", b"refs/heads/cut", b"refs/x"]
        {
            assert!(matches!(refs.state(name), RefState::Unknown(_)), "{name:?}");
            assert!(matches!(read_some(dir, KIND, [name])[name], RefState::Unknown(_)), "{name:?}");
        }
        let missing = Refs::read(&dir.join("unmounted"), KIND);
        assert!(matches!(missing.state(b"refs/heads/main"), RefState::Unknown(_)));
    }
}
