//! The progress of capture: a cursor for each ref, and a sequence number for each repository.

use gix::ObjectId;
use uuid::Uuid;

/// The last captured state of a ref.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The value; zeros if the ref does not exist.
    pub value: ObjectId,
    /// The position in its reflog, if known.
    pub place: Option<Position>,
    /// The number of captured updates.
    pub seq: i64,
}

impl Cursor {
    /// The cursor of a ref that was never captured.
    pub fn new(kind: gix::hash::Kind) -> Self {
        Self { value: kind.null(), place: Some(Position::START), seq: 0 }
    }
}

/// A position in a reflog: the end of the last captured line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The offset after the line's newline; 0 before the first line.
    pub offset: u64,
    /// SHA-256 of the line without its newline; `None` before the first line.
    pub line_hash: Option<[u8; 32]>,
    /// SHA-256 of the first line. It distinguishes a pruned reflog from that of a recreated ref.
    pub birth_hash: Option<[u8; 32]>,
}

impl Position {
    /// The position in an empty or missing reflog. Every line comes after it.
    pub const START: Self = Self { offset: 0, line_hash: None, birth_hash: None };
}

/// The last sequence number assigned in a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HighWater {
    /// The number.
    pub sequence: i64,
    /// The epoch that it belongs to.
    pub epoch: Uuid,
}
