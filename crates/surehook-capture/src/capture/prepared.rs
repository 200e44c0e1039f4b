//! The input and the output of the blocking phase of a capture.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::{Arc, Mutex};

use gix::ObjectId;
use uuid::Uuid;

use super::directory::HighWater;
use super::snapshot::Found;
use super::transitions::{Cursor, RefTransition};
use crate::payload::facts::Facts;

/// The approximate limit on the size of the facts in one transaction.
pub const FACTS_BYTES: usize = 4 * 1024 * 1024;

/// Facts by (ref, before, after), so that a retry does not read them again. New tags on one commit share an entry.
pub type FactsCache = Arc<Mutex<HashMap<(Vec<u8>, ObjectId, ObjectId), Arc<Facts>>>>;

/// The input of [`prepare`](super::prepare::prepare).
pub struct PrepareRequest<'a> {
    /// The repository's directory.
    pub git_dir: &'a Path,
    /// The id that it must have.
    pub repository_id: Uuid,
    /// `sha1` or `sha256`, as it was registered.
    pub object_format: &'a str,
    /// The cursors, by ref name.
    pub cursors: &'a BTreeMap<Vec<u8>, Cursor>,
    /// Refs to skip. Ignored if `only` is set.
    pub aside: &'a [Vec<u8>],
    /// Restricts the result to this ref.
    pub only: Option<&'a [u8]>,
    /// Refs that a push asked to delete. They do not count towards a mass disappearance.
    pub deletions: &'a BTreeSet<Vec<u8>>,
    /// Whether an operator has confirmed that many refs may be gone.
    pub confirmed: bool,
}

/// A ref update with its commits.
#[derive(Clone, Debug)]
pub struct PreparedUpdate {
    /// The update and its ref.
    pub step: RefTransition,
    /// Its number within its ref.
    pub seq: i64,
    /// Its commits and files.
    pub facts: Arc<Facts>,
}

/// The ref updates for one transaction.
#[derive(Debug, Default)]
pub struct Prepared {
    /// The updates, in event order.
    pub steps: Vec<PreparedUpdate>,
    /// Whether further updates remain.
    pub more: bool,
    /// Moved reflog positions, and refs that were unreadable or still changing.
    pub found: Found,
    /// The high-water mark on disk.
    pub high_water: Option<HighWater>,
    /// The branch that HEAD names.
    pub default_branch: Option<Vec<u8>>,
}
