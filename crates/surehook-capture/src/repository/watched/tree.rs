//! Finds the bare repositories below a watched directory, and derives their names. Blocking and read-only.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

use surehook_core::model::endpoints::filter::Pattern;
use surehook_git::name::{NameError, RepoName, SEGMENTS_MAX};
use surehook_store::repositories::watches::{Member, Watch};

use super::directory;

/// The contents of a watched directory.
#[derive(Default)]
pub(super) struct Listing {
    /// Each repository, with the id of its directory.
    pub(super) repositories: HashMap<PathBuf, i64>,
    /// The other directories, in which a repository may appear.
    pub(super) directories: Vec<PathBuf>,
    /// The ordinary checkouts, which are ignored.
    pub(super) work_trees: Vec<PathBuf>,
    /// The reason for each path that could not be searched.
    pub(super) skipped: BTreeMap<String, String>,
    /// Each symbolic link to a directory that the search does not reach, with its target.
    pub(super) links: Vec<(PathBuf, PathBuf)>,
}

/// A watched directory and its exclusions.
#[derive(Clone)]
pub struct Tree {
    root: PathBuf,
    /// Links that are searched like directories.
    followed: Vec<PathBuf>,
    exclude: Vec<Pattern>,
    /// surehook's own repositories may be below the root.
    storage_root: PathBuf,
}

/// Describes the first stored exclusion that cannot be parsed, and that [`Tree`] therefore does not apply.
pub(super) fn invalid_exclusion(watch: &Watch) -> Option<String> {
    watch.exclude.iter().find_map(|glob| {
        let reason = Pattern::path(glob).err()?;
        Some(format!(
            "its exclusion {glob:?} is invalid ({reason}), so no new repository is added; set --exclude again"
        ))
    })
}

impl Tree {
    pub fn new(watch: &Watch, storage_root: &Path) -> Self {
        let exclude = watch.exclude.iter().filter_map(|glob| Pattern::path(glob).ok()).collect();
        Self { root: watch.path.clone(), followed: Vec::new(), exclude, storage_root: storage_root.to_owned() }
    }

    /// Wikis are always excluded, because forges do not report their edits as pushes.
    pub fn excludes(&self, path: &Path) -> bool {
        let name = relative_name(&self.root, path);
        path.to_string_lossy().ends_with(".wiki.git") || self.exclude.iter().any(|pattern| pattern.covers(&name))
    }

    /// The repositories that are not excluded.
    pub fn repositories(&self) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::from_iter(self.list()?.repositories.into_keys());
        paths.sort();
        Ok(paths)
    }

    /// The root if it is a work tree, or else the first one below it. `None` if there is also a bare repository.
    pub fn work_tree_instead_of_repositories(&self) -> Option<PathBuf> {
        let listing = self.list().ok().filter(|listing| listing.repositories.is_empty())?;
        self.root.join(".git").exists().then(|| self.root.clone()).or_else(|| listing.work_trees.into_iter().min())
    }

    /// Whether the canonical `path` is below the root and not hidden, so that it is either searched or excluded on purpose.
    pub(super) fn covers(&self, path: &Path) -> bool {
        path.strip_prefix(directory::resolve(&self.root)).is_ok_and(|relative| !relative.ancestors().any(is_hidden))
    }

    /// Fails only if the root cannot be read.
    pub(super) fn list(&self) -> io::Result<Listing> {
        let mut listing = Listing::default();
        self.search(self.root.clone(), 1, &mut listing)?;
        Ok(listing)
    }

    /// Like [`Self::list`], but also searches each link through which a `known` repository is still at its path. Other
    /// links could expose any repository on the machine.
    pub(super) fn list_with_links(mut self, known: &[Member]) -> io::Result<Listing> {
        loop {
            let listing = self.list()?;
            let is_known = |link: &&PathBuf| {
                let mut below = known.iter().filter(|member| member.path.starts_with(link));
                below.any(|member| crate::capture::directory::open(&member.path, member.repository_id).is_ok())
            };
            let found: Vec<PathBuf> = listing.links.iter().map(|(link, _)| link).filter(is_known).cloned().collect();
            if found.is_empty() {
                return Ok(listing);
            }
            self.followed.extend(found);
        }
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
        let path = entry.path();
        let kind = entry.file_type()?;
        let is_ours = path == self.storage_root || Some(path.as_path()) == self.storage_root.parent();
        if is_hidden(&path) || is_ours || self.excludes(&path) {
            return Ok(());
        }
        let is_followed = self.followed.contains(&path);
        if kind.is_symlink() && !is_followed && fs::metadata(&path)?.is_dir() {
            let target = path.canonicalize()?;
            listing.links.extend((!self.covers(&target)).then(|| (path.clone(), target)));
        }
        if !kind.is_dir() && !is_followed {
            return Ok(());
        }
        if is_repository(&path)? {
            let id = directory::id(&fs::metadata(&path)?);
            listing.repositories.insert(path, id);
        } else if depth == SEGMENTS_MAX {
            return Err(io::Error::other("it is nested too deeply"));
        } else if path.join(".git").exists() {
            check_work_tree(&path)?;
            listing.work_trees.push(path);
        } else {
            self.search(path, depth + 1, listing)?;
        }
        Ok(())
    }
}

/// Hidden directories hold snapshots and trash, but `.profile.git` is an ordinary repository.
fn is_hidden(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default();
    (name.as_encoded_bytes().starts_with(b".") && !has_git_suffix(path)) || name == "lost+found"
}

pub(super) fn has_git_suffix(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "git")
}

/// A directory with `.git` is an ordinary checkout and is ignored, unless it looks like a target of pushes.
fn check_work_tree(path: &Path) -> io::Result<()> {
    let config = fs::read_to_string(path.join(".git/config")).unwrap_or_default().to_ascii_lowercase();
    let mut settings = config.lines().map(|line| line.replace([' ', '\t'], ""));
    if settings.any(|setting| setting == "bare=true" || setting.starts_with("denycurrentbranch=")) {
        return Err(io::Error::other("only bare repositories are watched, and not in a directory named .git"));
    }
    let mut entries = fs::read_dir(path)?.flatten().map(|entry| entry.path());
    match entries.find(|inner| has_git_suffix(inner) && is_repository(inner).unwrap_or(false)) {
        Some(inner) => Err(io::Error::other(format!("it has a .git entry, which hides {}", inner.display()))),
        None => Ok(()),
    }
}

pub fn is_repository(path: &Path) -> io::Result<bool> {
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
        let tree =
            Tree { root: "/forge".into(), followed: Vec::new(), exclude: Vec::new(), storage_root: PathBuf::new() };
        assert!(!tree.excludes(Path::new("/forge/team.wiki")));
        assert!(tree.excludes(Path::new("/forge/team.wiki/app.wiki.git")));
    }
}
