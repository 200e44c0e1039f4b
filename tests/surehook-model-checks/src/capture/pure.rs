//! Calls the product's `reflog::Log::read`, `transitions::derive` and `trim::keep_from` on the model's values, and
//! caches the results.

use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::{Hash, Hasher};

use gix::ObjectId;
use sha2::{Digest, Sha256};
use surehook_capture::capture::reflog;
use surehook_capture::capture::transitions;
pub use surehook_capture::capture::transitions::Evidence;
use surehook_capture::capture::trim::{Removable, keep_from};

use super::disk::{Line, Offset, Value};

const KIND: gix::hash::Kind = gix::hash::Kind::Sha1;

/// The captured state of a ref. Mirrors `transitions::Cursor`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Cursor {
    /// The value.
    pub value: Value,
    /// The end of the captured part of the reflog.
    pub offset: Offset,
    /// The number of captured updates.
    pub seq: u8,
}

/// One ref update. Mirrors `transitions::Transition`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The value before.
    pub before: Value,
    /// The value after.
    pub after: Value,
    /// The evidence for the update.
    pub evidence: Evidence,
    /// The cursor's position after capturing it.
    pub offset: Offset,
}

impl Hash for Step {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.before, self.after, self.evidence as u8, self.offset).hash(state);
    }
}

/// The result of `derive`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Derived {
    /// The updates to record.
    pub steps: Vec<Step>,
    /// A new cursor position that needs no event.
    pub moved: Option<Offset>,
}

type Question = (Cursor, Value, Option<Vec<Line>>);

thread_local! {
    static RESPONSES: RefCell<HashMap<Question, Derived>> = RefCell::default();
}

/// Derives the updates between the cursor and the disk.
pub fn derive(cursor: Cursor, disk: Value, log: Option<&[Line]>) -> Derived {
    // The number of steps told so far changes nothing in the answer.
    let question = (Cursor { seq: 0, ..cursor }, disk, log.map(<[Line]>::to_vec));
    RESPONSES.with_borrow_mut(|responses| {
        responses.entry(question).or_insert_with(|| ask(cursor, disk, log.unwrap_or_default(), log.is_some())).clone()
    })
}

/// Returns the number of leading lines that `trim` removes.
pub fn lines_to_trim(cursor: Cursor, lines: &[Line]) -> usize {
    let bytes = bytes(lines);
    let from = keep_from(&bytes, Removable::Before(to_product(cursor.offset)), i64::MAX, KIND).unwrap_or(0);
    usize::try_from(from).unwrap_or(0) / line_bytes()
}

fn ask(cursor: Cursor, disk: Value, lines: &[Line], is_there: bool) -> Derived {
    let real =
        transitions::Cursor { value: id(cursor.value), place: Some(to_product(cursor.offset)), seq: cursor.seq.into() };
    let log = if is_there {
        reflog::Log::read(bytes(lines).as_slice(), real.place, KIND).unwrap_or(reflog::Log::EMPTY)
    } else {
        reflog::Log::EMPTY
    };
    let known: Vec<Line> = lines.iter().copied().chain(cursor.offset.line).chain(cursor.offset.birth).collect();
    let derived = transitions::derive(&real, id(disk), &log);
    let step = |step: &transitions::Transition| Step {
        before: value(step.before),
        after: value(step.after),
        evidence: step.evidence,
        offset: to_model(step.place, &known),
    };
    Derived {
        steps: derived.transitions.iter().map(step).collect(),
        moved: derived.moved.map(|offset| to_model(offset, &known)),
    }
}

fn id(value: Value) -> ObjectId {
    ObjectId::from_bytes_or_panic(&[value; 20])
}

fn value(id: ObjectId) -> Value {
    id.as_slice()[0]
}

fn text(line: &Line) -> String {
    format!("{} {} n <e@x> {} +0000\tpush", id(line.old), id(line.new), line.second)
}

/// All lines are equally long: the seconds have one digit.
fn line_bytes() -> usize {
    text(&Line { old: 0, new: 0, second: 0 }).len() + 1
}

fn bytes(lines: &[Line]) -> Vec<u8> {
    lines.iter().flat_map(|line| format!("{}\n", text(line)).into_bytes()).collect()
}

fn hash(line: Line) -> [u8; 32] {
    Sha256::digest(text(&line)).into()
}

fn to_product(offset: Offset) -> reflog::Position {
    reflog::Position {
        offset: u64::from(offset.lines) * line_bytes() as u64,
        line_hash: offset.line.map(hash),
        birth_hash: offset.birth.map(hash),
    }
}

fn to_model(offset: reflog::Position, known: &[Line]) -> Offset {
    let find = |wanted: [u8; 32]| known.iter().copied().find(|line| hash(*line) == wanted);
    Offset {
        lines: u8::try_from(offset.offset / line_bytes() as u64).unwrap_or(u8::MAX),
        line: offset.line_hash.and_then(find),
        birth: offset.birth_hash.and_then(find),
    }
}
