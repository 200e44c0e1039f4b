//! Applies the hook records to the updates that a read of the refs found, and picks out the refs that appeared in bulk
//! without a push. Blocking and read-only; the decision itself, [`find_unproven`], is pure.
//!
//! [`surehook_core::model::repositories::unproven`] compares this with the other places that decide whether a ref
//! was pushed.
//!
//! Only a hook record or a reflog line proves a push. A file's time cannot, because a migration writes refs that look
//! new, and `git gc` renews their times. A ref without evidence gets a cursor at its current value and is marked as
//! held, so its later pushes need no special case.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet};

use surehook_core::model::repositories::unproven::UNPROVEN_REFS_MAX;
use surehook_git::hooks::records::Records;
use surehook_git::scope::RefScope;
use surehook_store::repositories::cursors::REF_NAME_BYTES_MAX;
use surehook_store::repositories::evidence::Progress;

use super::order::{Chains, Step};
use super::prepared::PrepareRequest;
use super::recorded::{Pending, Unmoved};
use super::refs::{self, RefState, is_ref_name, ref_path};
use super::snapshot::{Found, log_path};
use super::transitions::{Cursor, Evidence};

/// New refs whose creation awaits an operator.
#[derive(Default)]
pub(crate) struct Held {
    pub(crate) cursors: BTreeMap<Vec<u8>, Cursor>,
    /// The time up to which the hook records of each ref produce no event.
    pub(crate) record_times_ns: BTreeMap<Vec<u8>, i64>,
}

/// Takes the updates out of `found`, and completes them from the records that were read before and after it.
pub(super) fn apply_records(
    request: &PrepareRequest<'_>,
    repository: &gix::Repository,
    found: &mut Found,
    [first, second]: [&Records; 2],
    progress: &Progress,
) -> Chains {
    let git_dir = request.git_dir;
    let kind = repository.object_hash();
    let scope = RefScope::of(repository);
    let cursor = |name: &[u8]| request.cursors.get(name).copied().unwrap_or_else(|| Cursor::new(kind));
    let pending = |name: &[u8]| {
        let captured_ns = progress.record_times_ns.get(name).copied().unwrap_or(i64::MIN);
        Pending::new(first.attempts(name), second.attempts(name), captured_ns)
    };

    // The refs that have moved get the recorded updates that their reflogs lack.
    let mut chains = Chains::new();
    for (name, chain) in std::mem::take(&mut found.chains) {
        let (steps, is_deferred) = pending(&name).of_moved(&cursor(&name), chain);
        found.unsettled += usize::from(is_deferred);
        chains.insert(name, steps);
    }

    // A ref can also have changed and returned to its value, which only the records show.
    let is_unmoved = |name: &&[u8]| !chains.contains_key(*name) && scope.includes(name) && pending(name).has_commits();
    let unmoved: Vec<&[u8]> = recorded_names(first).filter(is_unmoved).collect();
    for (name, state) in refs::read_some(git_dir, kind, unmoved) {
        let value = match state {
            RefState::Value(value) => value,
            RefState::Absent => kind.null(),
            RefState::Symbolic | RefState::Unknown(_) => continue,
        };
        let state =
            Unmoved { has_reflog: log_path(git_dir, name).is_file(), is_confirmed: value == cursor(name).value };
        chains.insert(name.to_vec(), pending(name).of_unmoved(&cursor(name), state));
    }
    chains.retain(|_, steps| !steps.is_empty());

    for name in &progress.released {
        // A time that all of them share sends them oldest first.
        if let Some(creation) = chains.get_mut(name).and_then(|steps| steps.first_mut()) {
            creation.time_ns = Some(0);
        }
    }
    chains
}

/// The refs in `records` that can have a cursor.
pub(super) fn recorded_names(records: &Records) -> impl Iterator<Item = &[u8]> {
    records.names().filter(|name| name.len() <= REF_NAME_BYTES_MAX && is_ref_name(name))
}

/// Takes out the creations of the refs that appeared in bulk without a push.
pub(super) fn take_unproven(
    request: &PrepareRequest<'_>,
    chains: &mut Chains,
    records: &Records,
    progress: &Progress,
) -> Held {
    let loose = chains.keys().filter(|name| ref_path(request.git_dir, name).is_file()).cloned().collect();
    let names = find_unproven(chains, records, &loose, &progress.released);
    hold(names, chains, request.cursors)
}

/// The new refs that commands other than a push created in bulk, such as a fetch or a conversion script, and those that
/// appeared in bulk in packed-refs, which no push writes. The refs in `loose` have a file of their own.
fn find_unproven(
    chains: &Chains,
    records: &Records,
    loose: &HashSet<Vec<u8>>,
    released: &HashSet<Vec<u8>>,
) -> Vec<Vec<u8>> {
    let mut names = Vec::new();
    let mut packed = Vec::new();

    for (name, steps) in chains.iter().filter(|(name, _)| !released.contains(*name)) {
        match steps.first().filter(|first| first.transition.before.is_null()) {
            Some(Step { attempt: Some(attempt), .. }) if records.is_bulk(attempt, UNPROVEN_REFS_MAX) => {
                names.push(name.clone());
            }
            Some(Step { attempt: None, transition, .. })
                if transition.evidence == Evidence::Unexplained && !loose.contains(name) =>
            {
                packed.push(name.clone());
            }
            _ => {}
        }
    }

    if packed.len() > UNPROVEN_REFS_MAX {
        names.append(&mut packed);
    }
    names
}

/// Replaces the creation of each ref by a cursor at its first value. Its later updates remain.
fn hold(names: Vec<Vec<u8>>, chains: &mut Chains, cursors: &BTreeMap<Vec<u8>, Cursor>) -> Held {
    let mut held = Held::default();
    for name in names {
        let Some(steps) = chains.get_mut(&name) else { continue };
        let Step { transition, attempt, .. } = steps.remove(0);
        let seq = cursors.get(&name).map_or(0, |cursor| cursor.seq);
        held.record_times_ns.extend(attempt.map(|attempt| (name.clone(), attempt.time_ns)));
        held.cursors.insert(name, Cursor { value: transition.after, place: Some(transition.place), seq });
    }
    held
}
