//! Finds the commits that are reachable from a tip, but not from any hidden commit.
//!
//! Like Git, it walks both sides in date order and stops when only hidden commits remain, so the cost does not depend
//! on the length of the history. To tolerate wrong clocks it continues a little further, and a commit that turns out to
//! be hidden also hides its visited ancestors.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, HashSet};
use std::rc::Rc;

use gix::ObjectId;

use super::objects::{Link, Objects, Unreadable};

/// The number of hidden commits to visit after the dates indicate that the walk is complete.
pub(super) const SLACK_COMMITS: usize = 256;

/// The result of [`range`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Range {
    /// The newest commits, newest first and each before its parents.
    pub newest: Vec<ObjectId>,
    /// The total number of commits.
    pub total: u64,
    /// Whether `ancestor` is reachable from the tip.
    pub ancestor_reached: bool,
    /// Unreadable commits, whose ancestors are omitted.
    pub unreadable: Vec<(ObjectId, Unreadable)>,
    /// Whether the walk reached its limit, which makes `total` a partial count.
    pub cut: bool,
}

/// Lists up to `commits_max` commits that `tip` reaches and `hidden` does not, visiting at most `visits_max`. Also
/// checks whether `tip` reaches `ancestor`.
pub fn range(
    objects: &mut Objects<'_>,
    tip: ObjectId,
    hidden: &[ObjectId],
    ancestor: Option<ObjectId>,
    commits_max: usize,
    visits_max: usize,
) -> Range {
    let mut walk = Walk::new(objects, None);
    walk.base = ancestor.filter(|ancestor| hidden == [*ancestor]);
    walk.found.ancestor_reached = ancestor == Some(tip);
    for id in hidden {
        walk.reach(*id, true);
    }
    walk.reach(tip, false);
    walk.run(tip, ancestor, visits_max);
    walk.list(tip, commits_max)
}

/// Like [`range`], given every hidden commit that the walk from `tip` can meet.
pub(super) fn range_outside(
    objects: &mut Objects<'_>,
    tip: ObjectId,
    excluded: &HashSet<ObjectId>,
    commits_max: usize,
    visits_max: usize,
) -> Range {
    let mut walk = Walk::new(objects, Some(excluded));
    walk.reach(tip, false);
    walk.run(tip, None, visits_max);
    walk.list(tip, commits_max)
}

struct Node {
    link: Rc<Link>,
    hidden: bool,
    queued: bool,
}

struct Walk<'walk, 'repo> {
    objects: &'walk mut Objects<'repo>,
    excluded: Option<&'walk HashSet<ObjectId>>,
    /// The only hidden tip, until the walk has checked whether all new commits descend from it.
    base: Option<ObjectId>,
    nodes: HashMap<ObjectId, Node>,
    queue: BinaryHeap<(i64, ObjectId)>,
    /// How many in the queue are not hidden.
    open: usize,
    found: Range,
}

impl<'walk, 'repo> Walk<'walk, 'repo> {
    fn new(objects: &'walk mut Objects<'repo>, excluded: Option<&'walk HashSet<ObjectId>>) -> Self {
        let (nodes, queue, found) = Default::default();
        Self { objects, excluded, base: None, nodes, queue, open: 0, found }
    }

    fn run(&mut self, tip: ObjectId, ancestor: Option<ObjectId>, visits_max: usize) {
        let mut slack = SLACK_COMMITS;
        let mut visits = 0;
        let mut oldest_new = i64::MAX;
        while let Some((seconds, id)) = self.queue.pop() {
            if self.nodes.get(&tip).is_none_or(|tip| tip.hidden) {
                break;
            }
            // A commit cannot reach its own descendants, whatever their dates, so most pushes need no slack.
            if self.open == 0 && self.base.take().is_some_and(|base| self.all_descend_from(base)) {
                break;
            }
            // A hidden commit that is not older than every new one may still lead to one of them.
            if self.open > 0 || seconds >= oldest_new {
                slack = SLACK_COMMITS;
            } else {
                if slack == 0 {
                    break;
                }
                slack -= 1;
            }
            visits += 1;
            if visits > visits_max {
                self.found.cut = true;
                break;
            }
            let Some(node) = self.nodes.get_mut(&id) else { continue };
            node.queued = false;
            let hidden = node.hidden;
            let link = Rc::clone(&node.link);
            if !hidden {
                oldest_new = oldest_new.min(seconds);
                self.open -= 1;
            }
            for parent in &link.parents {
                self.found.ancestor_reached |= !hidden && ancestor == Some(*parent);
                self.reach(*parent, hidden);
            }
        }
    }

    fn all_descend_from(&self, base: ObjectId) -> bool {
        let leads_to_base =
            |parent: &ObjectId| *parent == base || self.nodes.get(parent).is_some_and(|node| !node.hidden);
        self.nodes.values().all(|node| node.hidden || node.link.parents.iter().any(leads_to_base))
    }

    fn reach(&mut self, id: ObjectId, hidden: bool) {
        if self.excluded.is_some_and(|excluded| excluded.contains(&id)) {
            return;
        }
        if self.nodes.contains_key(&id) {
            if hidden {
                self.hide(id);
            }
            return;
        }
        match self.objects.link(id) {
            Ok(link) => {
                self.queue.push((link.seconds, id));
                self.open += usize::from(!hidden);
                self.nodes.insert(id, Node { link, hidden, queued: true });
            }
            // A hidden commit is not listed, so the error does not matter.
            Err(_) if hidden => {}
            Err(reason) => {
                if !self.found.unreadable.iter().any(|(known, _)| *known == id) {
                    self.found.unreadable.push((id, reason));
                }
            }
        }
    }

    /// Hides a commit that was considered new, and its visited ancestors.
    fn hide(&mut self, id: ObjectId) {
        let mut stack = vec![id];
        while let Some(id) = stack.pop() {
            let Some(node) = self.nodes.get_mut(&id).filter(|node| !node.hidden) else { continue };
            node.hidden = true;
            if node.queued {
                self.open -= 1;
            } else {
                stack.extend_from_slice(&node.link.parents);
            }
        }
    }

    /// Puts children before parents and, where that leaves a choice, newer before older: the order of `git log --date-order`.
    fn list(mut self, tip: ObjectId, commits_max: usize) -> Range {
        let mut children: HashMap<ObjectId, usize> = HashMap::new();
        for node in self.nodes.values().filter(|node| !node.hidden) {
            self.found.total += 1;
            for parent in &node.link.parents {
                *children.entry(*parent).or_default() += 1;
            }
        }
        let is_new = |id: &ObjectId| self.nodes.get(id).filter(|node| !node.hidden);
        let mut arrivals = 0_usize;
        let mut ready: BinaryHeap<_> =
            is_new(&tip).map(|node| (node.link.seconds, Reverse(arrivals), tip)).into_iter().collect();
        while self.found.newest.len() < commits_max {
            let Some((_, _, id)) = ready.pop() else { break };
            self.found.newest.push(id);
            for parent in is_new(&id).iter().flat_map(|node| &node.link.parents) {
                if let Some(count) = children.get_mut(parent) {
                    *count -= 1;
                    if *count == 0
                        && let Some(node) = is_new(parent)
                    {
                        arrivals += 1;
                        ready.push((node.link.seconds, Reverse(arrivals), *parent));
                    }
                }
            }
        }
        self.found
    }
}
