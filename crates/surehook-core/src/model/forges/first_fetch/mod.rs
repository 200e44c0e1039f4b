//! Decides which refs of a repository that a forge connection found were pushed, and which it brought along. Pure.
//!
//! [`unproven`](crate::model::repositories::unproven) compares this with the other places that decide whether a ref was pushed.

#[cfg(test)]
mod tests;

use gix::ObjectId;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::ForgeRepository;
use crate::model::repositories::unproven::UNPROVEN_REFS_MAX;

/// A repository can take this long after its creation time to appear in listings.
const LISTING_DELAY: SignedDuration = SignedDuration::from_secs(5);
/// An overloaded forge, or pages that shift during a listing, can hide it for longer.
const LISTING_DELAY_MAX: SignedDuration = SignedDuration::from_secs(120);
/// Unless the repository may be an import, a ref that is this much older than it still belongs to an ordinary first push.
const FIRST_PUSH_AGE_MAX_S: i64 = 24 * 3600;

/// How a repository came to be listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Provenance {
    /// It existed before the connection could follow it.
    Existing,
    /// A fork, mirror or import.
    Copy,
    /// It was created since the previous listing.
    New,
    /// It was created shortly before a listing that lacked it.
    Unclear,
}

/// The evidence by which the refs of a first fetch are judged. It is stored, so names must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstFetch {
    pub provenance: Provenance,
    /// A commit or tag with a later date was not part of its history.
    pub since: Timestamp,
    /// The clone URL of the repository that a new fork was made from, on the connection's host.
    pub parent_url: Option<String>,
    /// The forge does not mark imports.
    #[serde(default)]
    pub(crate) may_be_import: bool,
    /// The refs with a push webhook, from release 0.5.0.
    #[serde(default)]
    pub(crate) pushed: Vec<String>,
    /// The repository has no code, so there is nothing to fetch yet.
    #[serde(default)]
    pub awaits_code: bool,
    /// The disk space that it waits for, after a download that did not fit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needed_bytes: Option<u64>,
}

/// A ref of the first fetch.
pub struct FetchedRef<'a> {
    pub name: &'a [u8],
    /// Of its annotated tag or commit, unless that is in the future.
    pub date: Option<Timestamp>,
    pub is_default_branch: bool,
    pub in_parent: InParent,
}

/// How a ref of a fork compares with that of its parent.
#[derive(Clone, Copy)]
pub enum InParent {
    /// There is no parent, it cannot be read, or it has moved on.
    Unknown,
    Same,
    Absent,
    /// The parent's ref has this other value, which the fork contains.
    Behind(ObjectId),
}

/// What is sent for a ref.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Nothing,
    Creation,
    UpdateFrom(ObjectId),
    /// Its creation, if an operator confirms it.
    Hold,
}

impl FirstFetch {
    /// For a repository that was not to be followed until `now`.
    pub fn existing(repository: &ForgeRepository, now: Timestamp) -> Self {
        let provenance = if repository.is_copy { Provenance::Copy } else { Provenance::Existing };
        Self {
            provenance,
            since: now,
            parent_url: None,
            may_be_import: repository.may_be_import,
            pushed: Vec::new(),
            awaits_code: !repository.has_code,
            needed_bytes: None,
        }
    }

    /// For a repository that no earlier listing had. The first and the previous listing started at these times.
    pub fn found(repository: &ForgeRepository, [first, previous]: [Timestamp; 2], now: Timestamp) -> Self {
        let created_at = repository.created_at.unwrap_or(previous);
        let missed_for = previous.duration_since(created_at);
        let provenance = match () {
            () if created_at.as_second() < first.as_second() || missed_for > LISTING_DELAY_MAX => {
                return Self::existing(repository, now);
            }
            () if repository.is_copy => Provenance::Copy,
            () if repository.created_at.is_none() || missed_for > LISTING_DELAY => Provenance::Unclear,
            () => Provenance::New,
        };
        Self { provenance, ..Self::existing(repository, created_at) }
    }

    /// After a fetch that found no refs. Whatever arrives later was pushed, unless the forge is still copying.
    pub fn after_empty(&self) -> Self {
        let provenance = if self.provenance == Provenance::Copy { Provenance::Copy } else { Provenance::New };
        Self { provenance, ..self.clone() }
    }

    /// Adds the refs whose push webhooks arrived before the repository had a mirror.
    pub fn add_pushed(&mut self, names: &[String]) {
        self.pushed.extend_from_slice(names);
        self.pushed.sort_unstable();
        self.pushed.dedup();
    }

    /// Corrects the verdict on a ref whose push the forge has reported. `before` is the ref's value before that push,
    /// if it had one and the clone contains it.
    pub fn judge_reported(&self, verdict: Verdict, before: Option<ObjectId>) -> Verdict {
        let has_history = matches!(self.provenance, Provenance::Existing | Provenance::Copy);
        match (verdict, before) {
            (Verdict::UpdateFrom(_), _) => verdict,
            (_, Some(before)) if has_history || verdict != Verdict::Creation => Verdict::UpdateFrom(before),
            _ => Verdict::Creation,
        }
    }

    /// One verdict for each ref.
    pub fn judge(&self, refs: &[FetchedRef<'_>]) -> Vec<Verdict> {
        let is_recent = |found: &FetchedRef<'_>| found.date.is_some_and(|at| at.as_second() > self.since.as_second());
        let is_pushed = |found: &FetchedRef<'_>| self.pushed.iter().any(|name| name.as_bytes() == found.name);
        let is_tag = |found: &FetchedRef<'_>| found.name.starts_with(b"refs/tags/");
        let is_older_than = |found: &FetchedRef<'_>, age_s: i64| {
            found.date.is_none_or(|at| at.as_second() < self.since.as_second() - age_s)
        };
        let has_one_branch = refs.iter().filter(|found| !is_tag(found)).count() == 1;
        let is_main = |found: &FetchedRef<'_>| found.is_default_branch || (has_one_branch && !is_tag(found));
        let age_max_s = if self.may_be_import { 0 } else { FIRST_PUSH_AGE_MAX_S };
        let verdict = |found: &FetchedRef<'_>| match (self.provenance, found.in_parent) {
            (_, InParent::Same) => Verdict::Nothing,
            (_, InParent::Behind(value)) => Verdict::UpdateFrom(value),
            (Provenance::Unclear, _) if !is_pushed(found) => Verdict::Hold,
            // The parent may have deleted it since the fork was made.
            (_, InParent::Absent) if is_tag(found) && !is_recent(found) => Verdict::Hold,
            // An import and a first push look the same.
            (Provenance::New | Provenance::Unclear, _) if !is_main(found) && is_older_than(found, age_max_s) => {
                Verdict::Hold
            }
            // A ref with a push webhook is sent whether an unclear repository is new or was transferred.
            (Provenance::New | Provenance::Unclear, _) | (_, InParent::Absent) => Verdict::Creation,
            (Provenance::Existing | Provenance::Copy, _) if is_recent(found) || is_pushed(found) => Verdict::Creation,
            (Provenance::Existing | Provenance::Copy, _) => Verdict::Nothing,
        };
        let mut verdicts: Vec<Verdict> = refs.iter().map(verdict).collect();
        let may_be_history = |found: &FetchedRef<'_>| !is_main(found) && (is_tag(found) || is_older_than(found, 0));
        let history = verdicts.iter_mut().zip(refs);
        let history: Vec<_> =
            history.filter(|(sent, found)| **sent == Verdict::Creation && may_be_history(found)).collect();
        if history.len() > UNPROVEN_REFS_MAX {
            history.into_iter().for_each(|(sent, _)| *sent = Verdict::Hold);
        }
        verdicts
    }
}
