//! Reads and caches the objects of one repository. Blocking.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use gix::ObjectId;
use gix::objs::Kind;
use surehook_git::OBJECT_BYTES_MAX;

use super::object;

/// The commit cache is cleared when it reaches this size.
const LINKS_MAX: usize = 500_000;
/// The longest chain of tags to peel.
const TAG_DEPTH_MAX: usize = 10_000;

/// The parts of a commit that a history walk needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The commit time.
    pub seconds: i64,
    /// Its parents.
    pub parents: Vec<ObjectId>,
}

/// Why an object cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
pub enum Unreadable {
    /// It does not exist.
    #[strum(to_string = "is missing")]
    Missing,
    /// It is corrupt, is too large or has an unexpected type.
    #[strum(to_string = "cannot be read")]
    Damaged,
}

/// The objects of a repository.
pub struct Objects<'repo> {
    repository: &'repo gix::Repository,
    links: HashMap<ObjectId, Rc<Link>>,
    peeled: HashMap<ObjectId, Option<ObjectId>>,
    /// The oldest commits of a shallow repository.
    shallow: HashSet<ObjectId>,
}

impl<'repo> Objects<'repo> {
    /// The objects of this repository.
    pub fn new(repository: &'repo gix::Repository) -> Self {
        // Opening a pipe in place of the file would block.
        let commits = repository
            .shallow_file()
            .is_ok_and(|file| file.is_file())
            .then(|| repository.shallow_commits().ok().flatten())
            .flatten();
        let shallow = commits.map(|commits| commits.iter().copied().collect()).unwrap_or_default();
        Self { repository, links: HashMap::new(), peeled: HashMap::new(), shallow }
    }

    /// Parses the bytes of the commit `id`. As in git, a commit at the boundary of a shallow repository has no parents.
    pub(super) fn parse<'a>(&self, id: ObjectId, bytes: &'a [u8]) -> Option<object::Commit<'a>> {
        let mut commit = object::commit(bytes)?;
        if self.shallow.contains(&id) {
            commit.parents.clear();
        }
        Some(commit)
    }

    /// The hash of its object ids.
    pub fn kind(&self) -> gix::hash::Kind {
        self.repository.object_hash()
    }

    /// Reads the type and content of an object. The null id is always missing.
    pub fn read(&self, id: ObjectId) -> Result<(Kind, Vec<u8>), Unreadable> {
        if id.is_null() {
            return Err(Unreadable::Missing);
        }
        match self.repository.try_find_object(id) {
            Ok(Some(mut object)) => Ok((object.kind, std::mem::take(&mut object.data))),
            Ok(None) => Err(Unreadable::Missing),
            Err(_) => Err(Unreadable::Damaged),
        }
    }

    /// Names an object and says why it was not read.
    pub(super) fn explain(&self, id: ObjectId, reason: Unreadable) -> String {
        let is_too_large = reason == Unreadable::Damaged
            && self.repository.find_header(id).is_ok_and(|header| header.size() > OBJECT_BYTES_MAX);
        if is_too_large { format!("{id} is larger than {OBJECT_BYTES_MAX} bytes") } else { format!("{id} {reason}") }
    }

    /// Reads only the type, because a tag may point to a blob that does not fit into memory.
    fn kind_of(&self, id: ObjectId) -> Result<Kind, Unreadable> {
        if id.is_null() {
            return Err(Unreadable::Missing);
        }
        match self.repository.try_find_header(id) {
            Ok(Some(header)) => Ok(header.kind()),
            Ok(None) => Err(Unreadable::Missing),
            Err(_) => Err(Unreadable::Damaged),
        }
    }

    /// The bytes of a commit.
    pub fn commit(&self, id: ObjectId) -> Result<Vec<u8>, Unreadable> {
        match self.read(id)? {
            (Kind::Commit, bytes) => Ok(bytes),
            _ => Err(Unreadable::Damaged),
        }
    }

    /// The id of a commit's tree.
    pub(crate) fn tree_of(&self, commit: ObjectId) -> Result<ObjectId, Unreadable> {
        Ok(object::commit(&self.commit(commit)?).ok_or(Unreadable::Damaged)?.tree)
    }

    /// The entries of a tree.
    pub fn tree(&self, id: ObjectId) -> Result<Vec<object::TreeEntry>, Unreadable> {
        if id == ObjectId::empty_tree(self.kind()) {
            return Ok(Vec::new());
        }
        match self.read(id)? {
            (Kind::Tree, bytes) => object::tree(&bytes, self.kind()).ok_or(Unreadable::Damaged),
            _ => Err(Unreadable::Damaged),
        }
    }

    /// Date and parents of a commit.
    pub fn link(&mut self, id: ObjectId) -> Result<Rc<Link>, Unreadable> {
        if let Some(link) = self.links.get(&id) {
            return Ok(Rc::clone(link));
        }
        let bytes = self.commit(id)?;
        let commit = self.parse(id, &bytes).ok_or(Unreadable::Damaged)?;
        let link = Rc::new(Link { seconds: commit.committer.seconds, parents: commit.parents });
        if self.links.len() >= LINKS_MAX {
            self.links.clear();
        }
        self.links.insert(id, Rc::clone(&link));
        Ok(link)
    }

    /// The tagger's time, if `id` is a readable tag object that has one.
    pub(crate) fn tag_seconds(&self, id: ObjectId) -> Option<i64> {
        if self.kind_of(id) != Ok(Kind::Tag) {
            return None;
        }
        object::tag_seconds(&self.read(id).ok()?.1)
    }

    /// Follows tags to a commit; `None` if they end at a tree or blob.
    pub fn peel(&mut self, id: ObjectId) -> Result<Option<ObjectId>, Unreadable> {
        if let Some(commit) = self.peeled.get(&id) {
            return Ok(*commit);
        }
        let mut at = id;
        let mut commit = None;
        for _ in 0..TAG_DEPTH_MAX {
            match self.kind_of(at)? {
                Kind::Commit => {
                    commit = Some(at);
                    break;
                }
                Kind::Tag => at = object::tag_target(&self.read(at)?.1).ok_or(Unreadable::Damaged)?,
                Kind::Tree | Kind::Blob => break,
            }
        }
        self.peeled.insert(id, commit);
        Ok(commit)
    }
}
