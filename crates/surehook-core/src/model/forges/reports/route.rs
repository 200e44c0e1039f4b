//! Finds the way of one ref from its captured value to its fetched one, through its reported updates.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use gix::ObjectId;
use jiff::Timestamp;

use super::updates::{Novelty, ReportedUpdate};
use super::{AwaitedValue, ReplayPlan, ReplayStep, ReportAudit};

/// The updates that a search tries besides one pass in the order of arrival.
const EXTRA_TRIES_MAX: usize = 2000;
/// The reports that lead away from the fetched value are kept for this many waits. They delay no other push.
const KEPT_WAITS: i32 = 8;

/// The part of the way that is known, or that can wait no longer.
pub(super) struct Route<'a> {
    audit: &'a ReportAudit<'a>,
    name: &'a [u8],
    /// In the order of arrival.
    updates: Vec<ReportedUpdate>,
    is_used: Vec<bool>,
    legs: Vec<Leg>,
    stored: Option<AwaitedValue>,
    /// The value for whose reports the rest of the way waits.
    awaited: Option<AwaitedValue>,
}

#[derive(Clone, Copy)]
struct Leg {
    after: ObjectId,
    /// The index of its update. `None` for a gap.
    update: Option<usize>,
}

/// The order in which a way may use the updates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SearchOrder {
    Any,
    Arrival,
}

impl<'a> Route<'a> {
    pub(super) fn find(
        audit: &'a ReportAudit<'a>,
        name: &'a [u8],
        updates: Vec<ReportedUpdate>,
        stored: Option<AwaitedValue>,
    ) -> Self {
        let is_used = vec![false; updates.len()];
        let mut route = Self { audit, name, updates, is_used, legs: Vec::new(), stored, awaited: None };
        let fetched = audit.listed_value(name);
        let latest = AwaitedValue { value: fetched, found_at: audit.listed_at, awaited_since: audit.listed_at };
        // An earlier value keeps its own deadline, so that a ref that keeps changing does not wait forever.
        let earlier = stored.filter(|earlier| route.must_pass(earlier.value));
        for target in earlier.into_iter().chain([latest]) {
            let passes = |legs: &Vec<Leg>| target.value == fetched || legs.iter().any(|leg| leg.after == target.value);
            if let Some(legs) = route.complete_way(fetched).filter(passes) {
                route.extend(legs);
                break;
            }
            route.follow(target);
            if route.value() == target.value {
                continue;
            }
            if audit.end_of_wait(target.awaited_since).is_some() {
                route.awaited = Some(target);
                break;
            }
            route.bridge(target);
        }
        route
    }

    /// The first report of an update that waits for its place, or for its other report.
    pub(super) fn first_waiting_report(&self) -> Option<i64> {
        let is_waiting = |(update, is_used): &(&ReportedUpdate, &bool)| {
            let lacks_something = if **is_used {
                !update.is_complete
            } else {
                update.novelty != Novelty::Doubtful && (update.after.is_some() || !self.audit.is_listed(update))
            };
            lacks_something && self.audit.end_of_wait(update.received_at).is_some()
        };
        self.updates.iter().zip(&self.is_used).find(is_waiting).map(|(update, _)| update.report_ids[0])
    }

    /// Records what remains to wait for. Returns the steps that precede the report `first_waiting`, each with its
    /// position among those of all refs.
    pub(super) fn add_to(&self, plan: &mut ReplayPlan, first_waiting: i64) -> Vec<(i64, ReplayStep)> {
        let mut steps = self.steps();
        let blocked = steps.split_off(steps.partition_point(|(position, _)| *position < first_waiting));
        let value = blocked.first().map_or(self.value(), |(_, step)| step.before);
        if value != self.audit.listed_value(self.name) {
            plan.deferred.insert(self.name.to_vec(), value);
        }
        let awaited = self.awaited.map(|awaited| awaited.value);
        // The capture of a last gap ends its wait. Until then it stays overdue, as when its deletion is withheld.
        let ends_in_gap = awaited.is_none() && self.legs.last().is_some_and(|leg| leg.update.is_none());
        if blocked.is_empty() && !ends_in_gap && awaited != self.stored.map(|stored| stored.value) {
            plan.awaited.insert(self.name.to_vec(), awaited);
        }
        let mut ends: Vec<Timestamp> = Vec::new();
        ends.extend(self.awaited.and_then(|awaited| self.audit.end_of_wait(awaited.awaited_since)));
        let early = self.early_updates();
        for (index, (update, is_used)) in self.updates.iter().zip(&self.is_used).enumerate() {
            let is_early = early.contains(&index);
            match self.audit.end_of_wait(update.received_at) {
                _ if !is_used && !is_early && blocked.is_empty() && self.has_passed(index) => {
                    plan.discarded.extend(&update.report_ids);
                }
                Some(end) if !is_used || !blocked.is_empty() => ends.push(end),
                None if is_early || self.may_be_in_circle(update) => {
                    ends.extend(self.audit.end_of_wait(self.audit.listed_at));
                }
                None if !is_used && awaited.is_none() => plan.discarded.extend(&update.report_ids),
                _ => {}
            }
        }
        plan.due_at = ends.into_iter().chain(plan.due_at).min();
        steps
    }

    /// Whether the way has left an unused update behind, so that a later poll could only misplace it.
    fn has_passed(&self, index: usize) -> bool {
        let update = &self.updates[index];
        let has_arrived = self.awaited.is_none() && !self.legs.is_empty();
        let skips_it = |used: usize| used > index && self.updates[used].before.is_none();
        (has_arrived && update.novelty == Novelty::Doubtful && self.audit.is_listed(update))
            || self.legs.iter().filter_map(|leg| leg.update).any(skips_it)
    }

    /// Whether the ref may have left its value and returned, as a short-lived branch does, with reports still to come.
    fn may_be_in_circle(&self, update: &ReportedUpdate) -> bool {
        let leaves =
            |first: &ReportedUpdate| first.novelty != Novelty::Doubtful && self.can_follow(first, self.value());
        self.legs.is_empty() && self.is_recent(update) && self.updates.iter().any(leaves)
    }

    /// The updates that continue from the end of the way. A forge can report a push before it serves its ref and commits.
    fn early_updates(&self) -> BTreeSet<usize> {
        let value = self.value();
        let after_last_used = self.is_used.iter().rposition(|is_used| *is_used).map_or(0, |last| last + 1);
        let may_be_new = |index: &usize| {
            let update = &self.updates[*index];
            // The novelty of an update is unknown until the mirror has its commit.
            self.is_recent(update) && (update.novelty != Novelty::Doubtful || update.after.is_none())
        };
        let candidates = BTreeSet::from_iter((after_last_used..self.updates.len()).filter(may_be_new));
        let leaves = |index: &usize| self.updates[*index].before.is_none_or(|before| self.audit.denotes(before, value));
        let has_returned = self.updates.last().is_some_and(|last| last.after == Some(value));
        if candidates.iter().any(leaves) && !has_returned { candidates } else { BTreeSet::new() }
    }

    fn is_recent(&self, update: &ReportedUpdate) -> bool {
        self.audit.listed_at.duration_since(update.received_at) < self.audit.wait * KEPT_WAITS
    }

    /// The legs up to the last reported one. A gap has the position of the report that follows it.
    fn steps(&self) -> Vec<(i64, ReplayStep)> {
        let mut steps = Vec::new();
        let mut before = self.audit.mirrored_value(self.name);
        let mut position = i64::MIN;
        for (at, leg) in self.legs.iter().enumerate() {
            let Some(next_reported) = self.legs[at..].iter().find_map(|leg| leg.update) else { break };
            position = position.max(self.updates[next_reported].report_ids[0]);
            let update = leg.update.map(|index| &self.updates[index]);
            let step = ReplayStep {
                ref_name: self.name.to_vec(),
                before,
                after: leg.after,
                report_ids: update.map(|update| update.report_ids.clone()).unwrap_or_default(),
                is_verified: update.is_some_and(|update| update.is_verified),
            };
            steps.push((position, step));
            before = leg.after;
        }
        steps
    }

    /// Whether a value that an earlier poll found belongs to the way.
    fn must_pass(&self, value: ObjectId) -> bool {
        // A ref that returns without any report was missing because of a fault.
        let was_restored = value.is_null() && self.updates.is_empty() && self.audit.listed.contains_key(self.name);
        !self.audit.wait.is_zero() && value != self.value() && self.audit.is_available(value) && !was_restored
    }

    /// A way to `target` without a gap. It departs from the order of arrival only if its values allow no other order.
    fn complete_way(&self, target: ObjectId) -> Option<Vec<Leg>> {
        let legs = self.search(target, SearchOrder::Any)?;
        let has_fixed_place = |leg: &Leg| {
            let is_final_deletion = leg.after.is_null() && target.is_null();
            is_final_deletion || leg.update.is_some_and(|index| self.updates[index].before.is_some())
        };
        let values = BTreeSet::from_iter(legs.iter().map(|leg| leg.after));
        let is_unambiguous = values.len() == legs.len() && legs.iter().all(has_fixed_place);
        if is_unambiguous || legs.is_sorted_by_key(|leg| leg.update) {
            return Some(legs);
        }
        self.search(target, SearchOrder::Arrival)
    }

    /// The way to `target` without a gap that has the most updates that are not doubtful, and the fewest that are.
    /// Among equal ones, the order of arrival decides.
    fn search(&self, target: ObjectId, order: SearchOrder) -> Option<Vec<Leg>> {
        let is_doubtful = |index: usize| self.updates[index].novelty == Novelty::Doubtful;
        let ideal = (self.unused().filter(|index| !is_doubtful(*index)).count(), Reverse(0));
        let mut best = (self.value() == target).then(|| ((0, Reverse(0)), Vec::new()));
        let mut is_used = self.is_used.clone();
        let mut way: Vec<usize> = Vec::new();
        let mut first_untried = 0;
        let mut tries_left = self.updates.len() + EXTRA_TRIES_MAX;
        while tries_left > 0 && best.as_ref().is_none_or(|(score, _)| *score != ideal) {
            let last = way.last().map(|index| &self.updates[*index]);
            let value = last.and_then(|last| last.after).unwrap_or(self.value());
            // An update that may be newer than the fetch cannot precede one that was reported earlier.
            let keeps_order = order == SearchOrder::Arrival || last.is_some_and(|last| !self.audit.is_listed(last));
            let fits = |index: &usize| {
                let update = &self.updates[*index];
                let is_out_of_order = keeps_order && way.last().is_some_and(|last| index < last);
                !is_used[*index] && !is_out_of_order && self.can_follow(update, value)
            };
            let Some(next) = (first_untried..self.updates.len()).find(fits) else {
                let Some(dead_end) = way.pop() else { break };
                is_used[dead_end] = false;
                first_untried = dead_end + 1;
                continue;
            };
            tries_left -= 1;
            is_used[next] = true;
            way.push(next);
            first_untried = 0;
            let doubtful = way.iter().filter(|index| is_doubtful(**index)).count();
            let score = (way.len() - doubtful, Reverse(doubtful));
            if self.updates[next].after == Some(target) && best.as_ref().is_none_or(|(best, _)| score > *best) {
                best = Some((score, way.clone()));
            }
        }
        best.map(|(_, way)| way.into_iter().filter_map(|index| self.leg(index)).collect())
    }

    /// Takes the updates that continue from the present value, until they end or reach `target`.
    fn follow(&mut self, target: AwaitedValue) {
        let fetched = self.audit.listed_value(self.name);
        while self.value() != target.value {
            let listed = || self.unused().filter(|index| self.audit.is_listed(&self.updates[*index]));
            let landing = listed().find(|index| self.updates[*index].after == Some(target.value));
            let fits = |index: &usize| {
                let update = &self.updates[*index];
                let precedes_landing = landing.is_some_and(|landing| *index < landing);
                let is_ancestor = |after: ObjectId| !after.is_null() && self.audit.precedes(after, target.value);
                let is_on_the_way = || {
                    update.received_at <= target.found_at
                        || (update.before.is_some() && update.after.is_some_and(is_ancestor))
                };
                landing == Some(*index)
                    || (precedes_landing && update.novelty != Novelty::Doubtful)
                    || (self.is_trusted(*index) && is_on_the_way())
            };
            let is_adjacent = |index: &usize| self.can_follow(&self.updates[*index], self.value());
            let Some(next) = listed().filter(is_adjacent).find(fits) else { return };
            // The report of the newest value may have overtaken that of the target.
            let update = &self.updates[next];
            if target.value != fetched && update.after == Some(fetched) && update.received_at > target.found_at {
                return;
            }
            self.extend(self.leg(next));
        }
    }

    /// Reaches `target` with gaps, and with the updates that evidently lie between them.
    fn bridge(&mut self, target: AwaitedValue) {
        let mut last_legs: Vec<Leg> = Vec::new();
        let mut end_of_gaps = target.value;
        while end_of_gaps != self.value() {
            let leads_there = |index: &usize| {
                let update = &self.updates[*index];
                let closes_circle = last_legs.iter().any(|leg| Some(leg.after) == update.before);
                update.after == Some(end_of_gaps) && !closes_circle && self.is_trusted(*index)
            };
            let Some(index) = self.unused().find(leads_there) else { break };
            self.is_used[index] = true;
            last_legs.extend(self.leg(index));
            let before = self.updates[index].before.filter(|before| !self.audit.denotes(*before, self.value()));
            end_of_gaps = before.unwrap_or(self.value());
        }
        while let Some((before, index)) = self.first_between(end_of_gaps) {
            self.add_gap(before);
            self.extend(self.leg(index));
        }
        self.add_gap(end_of_gaps);
        self.extend(last_legs.into_iter().rev());
    }

    /// The first fast-forward that the history places between the present value and `end`, with its old value.
    fn first_between(&self, end: ObjectId) -> Option<(ObjectId, usize)> {
        let between = self.unused().filter(|index| self.is_trusted(*index)).filter_map(|index| {
            let (before, after) = self.updates[index].before.zip(self.updates[index].after)?;
            let values = [self.value(), before, after, end];
            let is_between = before != after && values.is_sorted_by(|a, b| self.audit.precedes(*a, *b));
            is_between.then_some((before, index))
        });
        between.reduce(|first, other| if self.audit.precedes(first.0, other.0) { first } else { other })
    }

    fn can_follow(&self, update: &ReportedUpdate, value: ObjectId) -> bool {
        update.after.is_some_and(|after| after != value)
            && update.before.is_none_or(|before| self.audit.denotes(before, value))
    }

    /// Whether an update may be sent although the way has gaps.
    fn is_trusted(&self, index: usize) -> bool {
        self.updates[index].novelty == Novelty::New && self.audit.is_listed(&self.updates[index])
    }

    fn unused(&self) -> impl Iterator<Item = usize> {
        (0..self.updates.len()).filter(|index| !self.is_used[*index])
    }

    fn value(&self) -> ObjectId {
        self.legs.last().map_or_else(|| self.audit.mirrored_value(self.name), |leg| leg.after)
    }

    fn leg(&self, index: usize) -> Option<Leg> {
        Some(Leg { after: self.updates[index].after?, update: Some(index) })
    }

    fn add_gap(&mut self, after: ObjectId) {
        if after != self.value() {
            self.legs.push(Leg { after, update: None });
        }
    }

    fn extend(&mut self, legs: impl IntoIterator<Item = Leg>) {
        for leg in legs {
            if let Some(index) = leg.update {
                self.is_used[index] = true;
            }
            self.legs.push(leg);
        }
    }
}
