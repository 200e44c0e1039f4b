//! Decides which ref changes make a mirror match its upstream. Pure.

use std::collections::BTreeMap;

use surehook_git::remote::{RefValues, is_mirrored};
use surehook_store::forges::silence::HookTopic;
use surehook_store::repositories::cursors::REF_NAME_BYTES_MAX;

use crate::capture::transitions::{Disappearance, judge_disappearance};

/// The longest file name, less the suffix of a lock file.
const FILE_NAME_BYTES_MAX: usize = 255 - ".lock".len();
/// GitLab sends no webhook for a push of more branches.
const REPORTED_BRANCHES_MAX: usize = 3;
const NAMED_MAX: usize = 3;
const SHOWN_CHARS_MAX: usize = 80;

/// The reason for each upstream ref that cannot be stored.
pub(super) type SetAside = BTreeMap<Vec<u8>, String>;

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
    pub(super) set_aside: SetAside,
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
        let (deletions, withheld) =
            if may_delete { (deletions, RefValues::new()) } else { (RefValues::new(), deletions) };
        updates.retain(|name, _| !conflicts(name, &withheld));
        let set_aside = remove_unstorable(&mut updates, mirror, &deletions);
        Self { updates, deletions, withheld: withheld.len(), set_aside }
    }

    /// Sets exactly these values. A null id deletes.
    pub(super) fn setting(values: RefValues) -> Self {
        let (deletions, updates) = values.into_iter().partition(|(_, value)| value.is_null());
        Self { updates, deletions, withheld: 0, set_aside: SetAside::new() }
    }

    /// The refs of `mirror` after these changes.
    pub(super) fn apply(&self, mirror: &RefValues) -> RefValues {
        let kept = mirror.iter().filter(|(name, _)| !self.deletions.contains_key(*name));
        kept.chain(&self.updates).map(|(name, id)| (name.clone(), *id)).collect()
    }

    /// The topic of each update for which every forge sends a push webhook. That excludes tags, which GitHub omits in
    /// bulk, and deletions and renames, which Gitea reports as other events.
    pub(super) fn hook_topics(&self, default_branch: Option<&[u8]>) -> Vec<HookTopic> {
        let branches = Vec::from_iter(self.updates.keys().filter_map(|name| name.strip_prefix(b"refs/heads/")));
        if branches.len() > REPORTED_BRANCHES_MAX || !self.deletions.is_empty() {
            return Vec::new();
        }
        let topic =
            |branch| if Some(branch) == default_branch { HookTopic::DefaultBranch } else { HookTopic::OtherBranch };
        branches.into_iter().map(topic).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.updates.is_empty() && self.deletions.is_empty()
    }
}

/// Summarizes the refs that are set aside, if there are any.
pub(super) fn describe(set_aside: &SetAside) -> Option<String> {
    let named = set_aside.iter().take(NAMED_MAX).map(|(name, reason)| {
        let name: Vec<char> = String::from_utf8_lossy(name).escape_debug().collect();
        let shown = String::from_iter(name.iter().take(SHOWN_CHARS_MAX));
        format!("{shown}{} ({reason})", if name.len() > SHOWN_CHARS_MAX { "…" } else { "" })
    });
    let named = Vec::from_iter(named).join(", ");
    match set_aside.len() {
        0 => None,
        1 => Some(format!("an upstream ref cannot be stored and sends no webhooks: {named}")),
        many => Some(format!("{many} upstream refs cannot be stored and send no webhooks, including {named}")),
    }
}

/// Takes out the new refs whose names Git cannot store as files. In a conflict, a ref that the mirror has wins.
fn remove_unstorable(updates: &mut RefValues, mirror: &RefValues, deletions: &RefValues) -> SetAside {
    let mut set_aside = SetAside::new();
    if updates.keys().all(|name| mirror.contains_key(name)) {
        return set_aside;
    }
    let mut stored = mirror.clone();
    stored.retain(|name, _| !deletions.contains_key(name));
    updates.retain(|name, id| {
        let file_name = name.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let reason = if stored.contains_key(name) {
            return true;
        } else if !is_mirrored(name) {
            "its name is invalid"
        } else if name.len() > REF_NAME_BYTES_MAX || file_name.len() > FILE_NAME_BYTES_MAX {
            "its name is too long"
        } else if conflicts(name, &stored) {
            "its name conflicts with another ref, as a does with a/b"
        } else {
            stored.insert(name.clone(), *id);
            return true;
        };
        set_aside.insert(name.clone(), reason.to_owned());
        false
    });
    set_aside
}

/// Whether `name` cannot coexist with one of `refs`, as `a` cannot with `a/b`.
fn conflicts(name: &[u8], refs: &RefValues) -> bool {
    let directory = [name, b"/"].concat();
    refs.range(directory.clone()..).next().is_some_and(|(other, _)| other.starts_with(&directory))
        || (0..name.len()).any(|end| name[end] == b'/' && refs.contains_key(&name[..end]))
}
