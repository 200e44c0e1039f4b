//! Chooses the initial cursors of a repository that appears in a watched directory. Blocking and read-only.
//!
//! Pushes that precede its discovery must produce events, but refs that came with a fork, copy or move must not. When
//! the files cannot distinguish the two, the ref is held for an operator.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use gix::ObjectId;
use jiff::Timestamp;
use surehook_core::model::repositories::cursor::Cursor;
use surehook_git::hooks::records::{Attempt, Records};
use surehook_git::scope::RefScope;

use super::arrival::{Arrival, ArrivalVerdict, Cursors, logged_updates};
use super::evidence::{Held, recorded_names};
use super::reflog::{Position, Update};
use super::snapshot;

/// The refs that a repository inherited.
pub(crate) enum Inherited {
    Everything,
    /// Those that it had before it entered the watch, which started at this time.
    Before(Timestamp),
    /// Those that it shares with the repository that it was copied from, which may have changed since.
    CopiedFrom {
        original: PathBuf,
        captured: BTreeMap<Vec<u8>, ObjectId>,
    },
}

impl Inherited {
    /// Returns the cursors of the refs that are not held, and the others.
    pub(crate) fn cursors(&self, git_dir: &Path) -> Result<(Cursors, Held), String> {
        let repository = surehook_git::open_options().open(git_dir).map_err(|error| error.to_string())?;
        let kind = repository.object_hash();
        let scope = RefScope::of(&repository);
        let mut unknown = snapshot::baseline(git_dir, kind)?;
        unknown.retain(|name, _| scope.includes(name));
        let records = Records::read(git_dir);

        // The origin of the repository decides some refs at once. The circumstances of its arrival decide the others.
        let mut cursors = Cursors::new();
        let mut held = Held::default();
        let arrival = match self {
            Self::Everything => {
                cursors = std::mem::take(&mut unknown);
                None
            }
            Self::CopiedFrom { original, captured } => {
                cursors = shared_with(original, captured, git_dir, &unknown);
                unknown.retain(|name, _| !cursors.contains_key(name));
                Some(Arrival::of_copy(git_dir, kind)?)
            }
            Self::Before(start) => Some(Arrival::of(git_dir, kind, *start, has_origin(&repository))?),
        };
        let verdicts = arrival.as_ref().map(|arrival| arrival.judge(&unknown, &records)).unwrap_or_default();

        // The hook records of inherited updates count as captured, so that they add no events.
        for name in recorded_names(&records).filter(|name| scope.includes(name)) {
            let is_sent =
                !cursors.contains_key(name) && matches!(verdicts.get(name), None | Some(ArrivalVerdict::SendFrom(_)));
            let is_inherited =
                |attempt: &&Attempt| !is_sent || arrival.as_ref().is_none_or(|arrival| !arrival.is_own_push(attempt));
            let last = records.attempts(name).iter().take_while(is_inherited).last();
            held.record_times_ns.extend(last.map(|attempt| (name.to_vec(), attempt.time_ns)));
        }

        for (name, (value, position)) in unknown {
            match verdicts.get(&name) {
                Some(ArrivalVerdict::SendFrom(Some(cursor))) => {
                    cursors.insert(name, *cursor);
                }
                Some(ArrivalVerdict::SendFrom(None)) => {}
                Some(ArrivalVerdict::Hold) => {
                    held.cursors.insert(name, Cursor { value, place: Some(position), seq: 0 });
                }
                Some(ArrivalVerdict::Inherited) | None => {
                    cursors.insert(name, (value, position));
                }
            }
        }

        Ok((cursors, held))
    }
}

/// The cursors of those refs of a copy that have something in common with the original's.
fn shared_with(original: &Path, captured: &BTreeMap<Vec<u8>, ObjectId>, git_dir: &Path, refs: &Cursors) -> Cursors {
    let records = Records::read(original);
    let mut previous = records.previous_values();
    let mut shared = Cursors::new();
    for (name, current) in refs {
        let cursor = if captured.get(name) == Some(&current.0) {
            Some(*current)
        } else {
            let mut values = previous.remove(name.as_slice()).unwrap_or_default();
            values.extend(captured.get(name));
            let logs = [git_dir, original].map(|directory| logged_updates(directory, name, current.0.kind()));
            cursor_when_copied(*current, &logs, &values)
        };
        shared.extend(cursor.map(|cursor| (name.clone(), cursor)));
    }
    shared
}

/// Whether the repository looks like a clone that has not written its refs yet.
pub(crate) fn is_unfinished_clone(repository: &gix::Repository) -> bool {
    has_origin(repository)
        && snapshot::baseline(repository.git_dir(), repository.object_hash()).is_ok_and(|refs| refs.is_empty())
}

/// Finds the point at which a copy's ref diverged from the original's, given both reflogs and further values that the
/// original's ref has had. Returns `None` if they have nothing in common.
fn cursor_when_copied(
    current: (ObjectId, Position),
    [copy, original]: &[Vec<(Update, Position)>; 2],
    values: &[ObjectId],
) -> Option<(ObjectId, Position)> {
    let is_inherited = |value: ObjectId| {
        values.contains(&value) || original.iter().any(|(update, _)| update.old == value || update.new == value)
    };
    // Deleting the original's ref also deleted the lines that they shared.
    if original.is_empty() && is_inherited(current.0) {
        return Some(current);
    }
    let last_shared = copy.iter().rposition(|(ours, _)| original.iter().any(|(theirs, _)| ours == theirs));
    let (next, position) = last_shared.map_or((0, Position::START), |index| (index + 1, copy[index].1));
    let cursor = copy.get(next).map_or(current, |(first_own, _)| (first_own.old, position));
    (!cursor.0.is_null() && is_inherited(cursor.0)).then_some(cursor)
}

fn has_origin(repository: &gix::Repository) -> bool {
    repository.config_snapshot().string("remote.origin.url").is_some()
}
