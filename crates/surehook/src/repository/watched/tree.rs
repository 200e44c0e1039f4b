//! Finds the bare repositories below a watched directory, and derives their names. Blocking and read-only.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

use super::directory;
use crate::git::name::{NameError, RepoName, SEGMENTS_MAX};
use crate::model::filter::Pattern;
use crate::store::watches::Watch;

/// The contents of a watched directory.
#[derive(Default)]
pub(super) struct Listing {
    /// Each repository, with the id of its directory.
    pub(super) repositories: HashMap<PathBuf, i64>,
    /// The other directories, in which a repository may appear.
    pub(super) directories: Vec<PathBuf>,
    /// The reason for each path that could not be searched.
    pub(super) skipped: BTreeMap<String, String>,
}

/// A watched directory and its exclusions.
#[derive(Clone)]
pub(crate) struct Tree {
    root: PathBuf,
    exclude: Vec<Pattern>,
    /// surehook's own repositories may be below the root.
    storage_root: PathBuf,
}

impl Tree {
    pub(crate) fn new(watch: &Watch, storage_root: &Path) -> Self {
        let exclude = watch.exclude.iter().filter_map(|glob| Pattern::path(glob).ok()).collect();
        Self { root: watch.path.clone(), exclude, storage_root: storage_root.to_owned() }
    }

    /// Wikis are always excluded, because forges do not report their edits as pushes.
    pub(crate) fn excludes(&self, path: &Path) -> bool {
        let name = relative_name(&self.root, path);
        path.to_string_lossy().ends_with(".wiki.git") || self.exclude.iter().any(|pattern| pattern.covers(&name))
    }

    /// Fails only if the root cannot be read.
    pub(super) fn list(&self) -> io::Result<Listing> {
        let mut listing = Listing::default();
        self.search(self.root.clone(), 1, &mut listing)?;
        Ok(listing)
    }

    fn search(&self, parent: PathBuf, depth: usize, listing: &mut Listing) -> io::Result<()> {
        for entry in fs::read_dir(&parent)? {
            let entry = entry?;
            if let Err(error) = self.visit(&entry, depth, listing)
                && error.kind() != io::ErrorKind::NotFound
            {
                listing.skipped.insert(entry.path().display().to_string(), error.to_string());
            }
        }
        listing.directories.push(parent);
        Ok(())
    }

    fn visit(&self, entry: &DirEntry, depth: usize, listing: &mut Listing) -> io::Result<()> {
        let (path, name, kind) = (entry.path(), entry.file_name(), entry.file_type()?);
        let has_git_suffix = path.extension().is_some_and(|extension| extension == "git");
        // Hidden directories hold snapshots and trash, but `.profile.git` is an ordinary repository.
        let is_hidden = (name.as_encoded_bytes().starts_with(b".") && !has_git_suffix) || name == "lost+found";
        let is_ours = path == self.storage_root || Some(path.as_path()) == self.storage_root.parent();
        if is_hidden || is_ours || self.excludes(&path) {
            return Ok(());
        }
        if kind.is_symlink() && path.is_dir() && !path.canonicalize()?.starts_with(&self.root) {
            return Err(io::Error::other("symbolic links are not followed; watch or import the target instead"));
        }
        if !kind.is_dir() {
            return Ok(());
        }
        if is_repository(&path)? {
            listing.repositories.insert(path, directory::id(&entry.metadata()?));
        } else if depth == SEGMENTS_MAX {
            return Err(io::Error::other("it is nested too deeply"));
        } else if !path.join(".git").exists() {
            self.search(path, depth + 1, listing)?;
        }
        Ok(())
    }
}

pub(crate) fn is_repository(path: &Path) -> io::Result<bool> {
    Ok(path.join("HEAD").try_exists()? && path.join("objects").try_exists()?)
}

/// The path below `root`, without `.git`.
pub(super) fn relative_name(root: &Path, path: &Path) -> String {
    let relative = path.strip_prefix(root).unwrap_or(path).to_string_lossy();
    relative.strip_suffix(".git").unwrap_or(&relative).to_owned()
}

/// The name of a watched repository. Forges allow more characters than surehook; these become underscores.
pub(super) fn name(watch: &Watch, path: &Path) -> Result<RepoName, NameError> {
    let relative = relative_name(&watch.path, path);
    let segments = relative.split('/').map(|segment| {
        let is_allowed = |at, c: char| c.is_ascii_alphanumeric() || (at > 0 && matches!(c, '.' | '-'));
        segment.char_indices().map(|(at, c)| if is_allowed(at, c) { c } else { '_' }).collect::<String>()
    });
    RepoName::parse(&watch.prefix.iter().cloned().chain(segments).collect::<Vec<_>>().join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_whose_name_ends_in_wiki_is_watched() {
        let tree = Tree { root: "/forge".into(), exclude: Vec::new(), storage_root: PathBuf::new() };
        assert!(!tree.excludes(Path::new("/forge/team.wiki")));
        assert!(tree.excludes(Path::new("/forge/team.wiki/app.wiki.git")));
    }
}
