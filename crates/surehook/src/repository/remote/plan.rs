//! Decides which ref changes make a mirror match its upstream. Pure.

use crate::capture::transitions::{Disappearance, judge_disappearance};
use crate::git::remote::RefValues;

/// When to delete the refs that are missing upstream.
#[derive(Clone, Copy)]
pub(super) enum Prune {
    /// Unless all or most are missing, as in a damaged or half-restored upstream.
    IfFew,
    /// Deletions already await confirmation. New or restored refs must not release them by changing the proportion.
    Never,
    /// An operator has confirmed them.
    Always,
}

/// The changes to apply to a mirror.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// Refs to create or move.
    pub(super) updates: RefValues,
    /// Refs to delete, with null ids.
    pub(super) deletions: RefValues,
    /// The number of deletions that need an operator's confirmation.
    pub(super) withheld: usize,
}

impl Plan {
    pub(super) fn new(mirror: &RefValues, upstream: &RefValues, prune: Prune) -> Self {
        let changed = upstream.iter().filter(|(name, id)| mirror.get(*name) != Some(*id));
        let mut updates: RefValues = changed.map(|(name, id)| (name.clone(), *id)).collect();
        let missing = mirror.iter().filter(|(name, _)| !upstream.contains_key(*name));
        let deletions: RefValues = missing.map(|(name, id)| (name.clone(), id.kind().null())).collect();
        let is_ordinary = judge_disappearance(mirror.len(), deletions.len()) == Disappearance::Ordinary;
        let may_delete = match prune {
            Prune::IfFew => is_ordinary && !upstream.is_empty(),
            Prune::Never => false,
            Prune::Always => true,
        };
        if may_delete {
            return Self { updates, deletions, withheld: 0 };
        }
        updates.retain(|name, _| !conflicts(name, &deletions));
        Self { updates, deletions: RefValues::new(), withheld: deletions.len() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.updates.is_empty() && self.deletions.is_empty()
    }
}

/// Whether `name` cannot coexist with one of `refs`, as `a` cannot with `a/b`.
fn conflicts(name: &[u8], refs: &RefValues) -> bool {
    let directory = [name, b"/"].concat();
    refs.range(directory.clone()..).next().is_some_and(|(other, _)| other.starts_with(&directory))
        || (0..name.len()).any(|end| name[end] == b'/' && refs.contains_key(&name[..end]))
}
