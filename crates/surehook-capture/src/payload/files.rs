//! Lists the files that a commit changed, by comparing its tree with that of its first parent.
//!
//! A root commit adds all its files. A change of content, mode, type or submodule commit is `modified`. Renames are not
//! detected, and appear as a removal and an addition.

use gix::ObjectId;

use super::object::TreeEntry;
use super::objects::{Objects, Unreadable};

/// Directories nested deeper than this are not followed.
const DEPTH_MAX: usize = 256;
/// The most trees to read for one commit.
const TREES_MAX: usize = 100_000;
/// The most bytes of paths to list for one commit. No payload has room for more.
const LISTED_BYTES_MAX: usize = 1024 * 1024;
/// The most memory for the entries of a directory and its parents.
const OPEN_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Paths, as bytes and in the order of the trees.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// New files.
    pub added: Vec<Vec<u8>>,
    /// Deleted files.
    pub removed: Vec<Vec<u8>>,
    /// Changed files.
    pub modified: Vec<Vec<u8>>,
    /// Whether there are more than are listed.
    pub truncated: bool,
}

impl Changes {
    /// How many are listed.
    pub fn count(&self) -> usize {
        self.added.len() + self.removed.len() + self.modified.len()
    }
}

/// Compares two trees (`None` is the empty tree) and lists at most `files_max` paths. The error names an unreadable
/// tree.
pub fn compare(
    objects: &Objects<'_>,
    old: Option<ObjectId>,
    new: Option<ObjectId>,
    files_max: usize,
) -> Result<Changes, (ObjectId, Unreadable)> {
    let mut comparison =
        Comparison { objects, files_max, trees: 0, listed_bytes: 0, open_bytes: 0, changes: Changes::default() };
    comparison.trees(old, new, &mut Vec::new(), 0)?;
    Ok(comparison.changes)
}

struct Comparison<'objects, 'repo> {
    objects: &'objects Objects<'repo>,
    files_max: usize,
    trees: usize,
    listed_bytes: usize,
    open_bytes: usize,
    changes: Changes,
}

impl Comparison<'_, '_> {
    fn trees(
        &mut self,
        old: Option<ObjectId>,
        new: Option<ObjectId>,
        path: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), (ObjectId, Unreadable)> {
        if old == new {
            return Ok(());
        }
        if depth > DEPTH_MAX || self.open_bytes > OPEN_BYTES_MAX {
            self.changes.truncated = true;
            return Ok(());
        }
        let old = self.entries(old)?;
        let new = self.entries(new)?;
        let bytes: usize = old.iter().chain(&new).map(|entry| size_of::<TreeEntry>() + entry.name.len()).sum();
        self.open_bytes += bytes;
        let mut left = old.iter().peekable();
        let mut right = new.iter().peekable();
        while !self.changes.truncated {
            let order = match (left.peek(), right.peek()) {
                (None, None) => break,
                (Some(_), None) => std::cmp::Ordering::Less,
                (None, Some(_)) => std::cmp::Ordering::Greater,
                (Some(old), Some(new)) => old.sort_key().cmp(new.sort_key()),
            };
            let old = if order.is_le() { left.next() } else { None };
            let new = if order.is_ge() { right.next() } else { None };
            self.entry(old, new, path, depth)?;
        }
        self.open_bytes -= bytes;
        Ok(())
    }

    fn entry(
        &mut self,
        old: Option<&TreeEntry>,
        new: Option<&TreeEntry>,
        path: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), (ObjectId, Unreadable)> {
        let Some(name) = old.or(new).map(|entry| entry.name.as_slice()) else { return Ok(()) };
        let parent_length = path.len();
        if !path.is_empty() {
            path.push(b'/');
        }
        path.extend_from_slice(name);
        let tree_of = |entry: Option<&TreeEntry>| entry.filter(|entry| entry.is_tree()).map(|entry| entry.id);
        let file_of = |entry: Option<&TreeEntry>| {
            entry.filter(|entry| !entry.is_tree()).map(|entry| (entry.canonical_mode(), entry.id))
        };
        match (file_of(old), file_of(new)) {
            (Some(_), None) => self.record(path, |changes| &mut changes.removed),
            (None, Some(_)) => self.record(path, |changes| &mut changes.added),
            (Some(before), Some(after)) if before != after => self.record(path, |changes| &mut changes.modified),
            _ => {}
        }
        let result = self.trees(tree_of(old), tree_of(new), path, depth + 1);
        path.truncate(parent_length);
        result
    }

    fn entries(&mut self, tree: Option<ObjectId>) -> Result<Vec<TreeEntry>, (ObjectId, Unreadable)> {
        let Some(tree) = tree else { return Ok(Vec::new()) };
        self.trees += 1;
        if self.trees > TREES_MAX {
            self.changes.truncated = true;
            return Ok(Vec::new());
        }
        self.objects.tree(tree).map_err(|reason| (tree, reason))
    }

    fn record(&mut self, path: &[u8], list: fn(&mut Changes) -> &mut Vec<Vec<u8>>) {
        self.listed_bytes += path.len();
        if self.changes.count() >= self.files_max || self.listed_bytes > LISTED_BYTES_MAX {
            self.changes.truncated = true;
            return;
        }
        list(&mut self.changes).push(path.to_vec());
    }
}
