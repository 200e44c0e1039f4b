//! The identity of a storage, the directory that holds repositories. An id file reveals a swapped volume.

use std::io::{self, Write};
use std::path::Path;

use surehook_git::owner::hand_over;
use uuid::Uuid;

/// The file with the id.
pub const STORAGE_ID_FILE: &str = "storage-id";

/// Reads the id of the storage at `root`, creating one if needed. Fails if the directory is missing or the file is
/// invalid.
pub fn read_or_create_id(root: &Path) -> io::Result<Uuid> {
    loop {
        if let Some(id) = read_id(root)? {
            return Ok(id);
        }
        let mut file = tempfile::Builder::new().prefix(STORAGE_ID_FILE).tempfile_in(root)?;
        writeln!(file, "{}", Uuid::new_v4())?;
        hand_over(file.path())?;
        file.as_file().sync_all()?;
        match file.persist_noclobber(root.join(STORAGE_ID_FILE)) {
            Ok(_) => std::fs::File::open(root)?.sync_all()?,
            // Another process created the id first.
            Err(error) if error.error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error.error),
        }
    }
}

/// Verifies the id of the storage at `root`. The error describes the mismatch.
pub fn check(root: &Path, storage_id: Uuid) -> Result<(), String> {
    let shown = root.display();
    match read_id(root) {
        Ok(Some(id)) if id == storage_id => Ok(()),
        Ok(Some(id)) => Err(format!("{shown} is another storage: its id is {id}, not {storage_id}")),
        Ok(None) if root.is_dir() => Err(format!("{shown} has no {STORAGE_ID_FILE} file; is its volume mounted?")),
        Ok(None) => Err(format!("{shown} does not exist; is its volume mounted?")),
        Err(error) => Err(format!("{shown} cannot be read: {error}")),
    }
}

/// The id of the storage at `root`; `None` if there is no storage.
pub fn read_id(root: &Path) -> io::Result<Option<Uuid>> {
    let path = root.join(STORAGE_ID_FILE);
    // Async code reads the id before it uses the storage, and a hung disk must not stop the runtime's other tasks.
    let text = surehook_core::blocking::in_place(|| std::fs::read_to_string(&path));
    let Some(text) = super::refs::absent_is_none(text)? else { return Ok(None) };
    let problem = format!("{} does not contain a valid storage id", path.display());
    text.trim().parse().map(Some).map_err(|_| io::Error::new(io::ErrorKind::InvalidData, problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_id_is_stable_across_reads() {
        let directory = tempfile::tempdir().unwrap();
        let id = read_or_create_id(directory.path()).unwrap();
        assert_eq!(read_or_create_id(directory.path()).unwrap(), id);
        assert_eq!(check(directory.path(), id), Ok(()));
        assert!(check(directory.path(), Uuid::nil()).unwrap_err().contains("another storage"));
        assert!(check(&directory.path().join("none"), id).unwrap_err().contains("mounted"));
        std::fs::write(directory.path().join(STORAGE_ID_FILE), "?").unwrap();
        assert!(read_or_create_id(directory.path()).is_err());
        assert!(read_or_create_id(&directory.path().join("none")).is_err());
    }
}
