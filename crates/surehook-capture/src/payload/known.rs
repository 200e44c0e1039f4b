//! The commits that existing refs reach, which a new branch does not list, and another update marks.
//!
//! The set is explored from the newest commit down, only as far as needed, and is shared by all updates of a capture.
//! A push of many branches therefore visits each known commit once, not once per branch.

use std::collections::{BinaryHeap, HashSet};

use gix::ObjectId;

use super::objects::Objects;
use super::range::{Range, SLACK_COMMITS, range_outside};

/// The most commits that are visited to find out which listed ones were pushed before. A wrong date can be arbitrarily old.
const MARKING_VISITS_MAX: usize = 10_000;

/// A growing set of ref values, with the commits that they reach.
#[derive(Default)]
pub struct KnownCommits {
    values: HashSet<ObjectId>,
    /// Values that are not yet resolved to commits.
    unread: Vec<ObjectId>,
    ancestors: Ancestors,
}

/// A walk through history in date order that can be resumed.
#[derive(Default)]
struct Ancestors {
    reached: HashSet<ObjectId>,
    /// Reached commits whose parents are not yet added, with their dates.
    frontier: BinaryHeap<(i64, ObjectId)>,
}

impl KnownCommits {
    /// Adds ref values, ignoring zeros.
    pub fn add(&mut self, values: impl IntoIterator<Item = ObjectId>) {
        self.unread.extend(values.into_iter().filter(|value| !value.is_null() && self.values.insert(*value)));
    }

    /// The commits that `tip` reaches and no known value does.
    pub(super) fn range(
        &mut self,
        objects: &mut Objects<'_>,
        tip: ObjectId,
        commits_max: usize,
        visits_max: usize,
    ) -> Range {
        if self.values.contains(&tip) || self.ancestors.reached.contains(&tip) {
            return Range::default();
        }
        self.resolve_values(objects);
        let is_complete = self.explore(objects, tip, visits_max);
        let found = range_outside(objects, tip, &self.ancestors.reached, commits_max, visits_max);
        Range { cut: found.cut || !is_complete, ..found }
    }

    /// Those of `commits` that a known value reaches. Every push asks this, so the walk ends at the date of the oldest
    /// one. It misses a commit whose descendant has an earlier date.
    pub(super) fn reached_among(&mut self, objects: &mut Objects<'_>, commits: &[ObjectId]) -> Vec<ObjectId> {
        let dates = commits.iter().filter_map(|id| objects.link(*id).ok().map(|link| link.seconds));
        let Some(oldest) = dates.min() else { return Vec::new() };
        self.resolve_values(objects);

        let known = &mut self.ancestors;
        for _ in 0..MARKING_VISITS_MAX {
            if known.frontier.peek().is_none_or(|(seconds, _)| *seconds < oldest) {
                break;
            }
            known.advance(objects);
        }
        commits.iter().filter(|id| known.reached.contains(*id)).copied().collect()
    }

    fn resolve_values(&mut self, objects: &mut Objects<'_>) {
        for value in self.unread.drain(..) {
            if let Ok(Some(commit)) = objects.peel(value) {
                self.ancestors.add(objects, commit);
            }
        }
    }

    /// Extends the known commits past the oldest new ancestor of `tip`. Returns false if that exceeds `visits_max`.
    fn explore(&mut self, objects: &mut Objects<'_>, tip: ObjectId, visits_max: usize) -> bool {
        let known = &mut self.ancestors;
        let mut candidates = Ancestors::default();
        candidates.add(objects, tip);
        let mut oldest_new = i64::MAX;
        let mut slack = SLACK_COMMITS;
        for _ in 0..visits_max {
            let Some(&(known_seconds, _)) = known.frontier.peek().filter(|_| !known.reached.contains(&tip)) else {
                return true;
            };
            match candidates.frontier.peek().copied() {
                Some((_, id)) if known.reached.contains(&id) => {
                    candidates.frontier.pop();
                }
                Some((seconds, _)) if seconds > known_seconds => {
                    oldest_new = oldest_new.min(seconds);
                    candidates.advance(objects);
                }
                Some(_) => known.advance(objects),
                None if known_seconds < oldest_new && slack == 0 => return true,
                None => {
                    slack = if known_seconds < oldest_new { slack - 1 } else { SLACK_COMMITS };
                    known.advance(objects);
                }
            }
        }
        false
    }
}

impl Ancestors {
    fn add(&mut self, objects: &mut Objects<'_>, id: ObjectId) {
        if !self.reached.contains(&id)
            && let Ok(link) = objects.link(id)
        {
            self.reached.insert(id);
            self.frontier.push((link.seconds, id));
        }
    }

    /// Replaces the newest commit of the frontier with its parents.
    fn advance(&mut self, objects: &mut Objects<'_>) {
        let Some(link) = self.frontier.pop().and_then(|(_, id)| objects.link(id).ok()) else { return };
        for parent in &link.parents {
            self.add(objects, *parent);
        }
    }
}
