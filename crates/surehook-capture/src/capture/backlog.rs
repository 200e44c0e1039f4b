//! Splits the updates from one read of the refs into transactions, and reads their commits one batch at a time.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::{Arc, PoisonError};

use gix::ObjectId;
use surehook_core::model::repositories::cursor::{Cursor, HighWater};

use super::order::Step;
use super::prepared::{FACTS_BYTES, FactsCache, Prepared, PreparedUpdate};
use super::transitions::{RefTransition, Transition};
use crate::payload::facts::{Facts, Limits, Update, read_update};
use crate::payload::known::KnownCommits;
use crate::payload::objects::Objects;

/// The most ref updates in one transaction.
const UPDATES_MAX: usize = 1_000;
const LARGE_BATCH_BYTES: usize = 256 * 1024;
/// The approximate size of an event without its facts.
const EVENT_BYTES: usize = 1024;
/// The first refs of a push list the new commits that they share. Later ones leave out what earlier ones brought, so that a
/// mirror push does not walk the whole history once for each branch.
const INDEPENDENT_REFS_MAX: usize = 32;

/// Ref updates that are not committed yet.
pub(super) struct Backlog {
    /// The updates for the next transaction.
    pub(super) batch: Prepared,
    current: CurrentPush,
    later: VecDeque<Vec<RefTransition>>,
    known: KnownCommits,
    /// The number of each ref's last prepared update.
    seqs: HashMap<Vec<u8>, i64>,
    /// The time of the hook record of each update that has one, by ref and number.
    record_times_ns: HashMap<(Vec<u8>, i64), i64>,
}

/// The push whose commits are being read.
#[derive(Default)]
struct CurrentPush {
    /// The remaining updates, each with its facts if they were read ahead.
    updates: VecDeque<(RefTransition, Option<Arc<Facts>>)>,
    prepared: usize,
    /// The values of prepared updates that do not count as known yet.
    values: Vec<ObjectId>,
}

impl Backlog {
    /// Queues `updates` behind the empty `batch`.
    pub(super) fn new(batch: Prepared, steps: Vec<(Vec<u8>, Step)>, cursors: &BTreeMap<Vec<u8>, Cursor>) -> Self {
        let mut known = KnownCommits::default();
        known.add(cursors.values().map(|cursor| cursor.value));
        let seqs: HashMap<Vec<u8>, i64> =
            steps.iter().filter_map(|(name, _)| Some((name.clone(), cursors.get(name)?.seq))).collect();
        let mut numbers = seqs.clone();
        let mut record_times_ns = HashMap::new();
        let mut updates = Vec::new();
        for (name, Step { transition, attempt, .. }) in steps {
            let seq = numbers.entry(name.clone()).or_default();
            *seq += 1;
            record_times_ns.extend(attempt.map(|attempt| ((name.clone(), *seq), attempt.time_ns)));
            updates.push((RefTransition { name, transition }, attempt.map(|attempt| attempt.started_ns)));
        }
        let later = group_by_push(updates).into();
        Self { batch, current: CurrentPush::default(), later, known, seqs, record_times_ns }
    }

    /// The time of the hook record of a ref's update, if it has one.
    pub(super) fn record_time_ns(&self, name: &[u8], seq: i64) -> Option<i64> {
        self.record_times_ns.get(&(name.to_vec(), seq)).copied()
    }

    /// The updates of this batch and of all later ones.
    pub(super) fn updates(&self) -> impl Iterator<Item = &RefTransition> {
        let batch = self.batch.steps.iter().map(|prepared| &prepared.step);
        batch.chain(self.current.updates.iter().map(|(update, _)| update)).chain(self.later.iter().flatten())
    }

    /// Moves updates into the batch until it is full. Blocking.
    pub(super) fn fill(&mut self, repository: &gix::Repository, limits: &Limits, cache: &FactsCache) {
        // The tags of one commit share their facts, so the cache has them under that commit.
        let mut objects = Objects::new(repository);
        let mut read = |update: &RefTransition, known: &mut KnownCommits| {
            let range = Update { name: &update.name, before: update.transition.before, after: update.transition.after };
            let mut cache = cache.lock().unwrap_or_else(PoisonError::into_inner);
            let entry = cache.entry(match range.newly_tagged_commit(&mut objects) {
                Some(commit) => (Vec::new(), range.before, commit),
                None => (update.name.clone(), range.before, range.after),
            });
            Arc::clone(entry.or_insert_with(|| Arc::new(read_update(&mut objects, range, known, limits))))
        };

        // Shared facts count once toward the batch's size.
        let mut counted = HashSet::new();
        let mut new_bytes = |facts: &Arc<Facts>| if counted.insert(Arc::as_ptr(facts)) { facts.bytes() } else { 0 };
        let mut bytes: usize = self.batch.steps.iter().map(|update| new_bytes(&update.facts)).sum();

        while self.batch.steps.len() < UPDATES_MAX && bytes <= FACTS_BYTES {
            // The commits of earlier pushes are no longer new. Neither are those of earlier refs in a push of many.
            if self.current.updates.is_empty() || self.current.prepared >= INDEPENDENT_REFS_MAX {
                self.known.add(self.current.values.drain(..));
            }
            if self.current.updates.is_empty() {
                self.start_next_push(&mut read);
            }

            let Some((update, facts)) = self.current.updates.pop_front() else { break };
            let facts = facts.unwrap_or_else(|| read(&update, &mut self.known));
            bytes += new_bytes(&facts);

            self.current.prepared += 1;
            self.current.values.extend([update.transition.before, update.transition.after]);
            let seq = self.seqs.entry(update.name.clone()).or_default();
            *seq += 1;
            self.batch.steps.push(PreparedUpdate { seq: *seq, facts, step: update });
        }

        self.batch.more = !self.current.updates.is_empty() || !self.later.is_empty();
    }

    /// Removes and returns the first `count` updates, which were committed with numbers up to `last`.
    pub(super) fn remove_committed(&mut self, count: usize, last: HighWater) -> impl Iterator<Item = PreparedUpdate> {
        self.batch.high_water = Some(last);
        self.batch.steps.drain(..count)
    }

    /// Whether the batch can take much memory and time to render.
    pub(super) fn is_large(&self) -> bool {
        let mut bytes = 0;
        self.batch.steps.iter().any(|update| {
            bytes += EVENT_BYTES + update.facts.bytes();
            bytes > LARGE_BATCH_BYTES
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batch.steps.is_empty() && !self.batch.more
    }

    fn start_next_push(&mut self, mut read: impl FnMut(&RefTransition, &mut KnownCommits) -> Arc<Facts>) {
        let mut updates: Vec<_> = self.later.pop_front().into_iter().flatten().map(|update| (update, None)).collect();
        let default_ref = self.batch.default_branch.as_deref().map(|branch| [b"refs/heads/", branch].concat());
        // The commits of the default branch are its own, wherever its name sorts among the refs pushed with it.
        if let Some(at) = updates.iter().position(|(update, _)| Some(&update.name) == default_ref.as_ref()) {
            let (update, facts) = &mut updates[at];
            *facts = Some(read(update, &mut self.known));
            self.known.add([update.transition.after]);
            if at >= INDEPENDENT_REFS_MAX && update.transition.before.is_null() {
                // If the capture were interrupted, the other refs of the push would already count as known.
                updates[..=at].rotate_right(1);
            }
        }
        self.current = CurrentPush { updates: updates.into(), ..CurrentPush::default() };
    }
}

/// Whether the same person made both updates at most a second apart. An update without a reflog line names nobody.
pub(super) fn are_adjacent(a: &Transition, b: &Transition) -> bool {
    a.identity.as_ref().zip(b.identity.as_ref()).is_none_or(|(a, b)| a == b)
        && a.seconds.unwrap_or(0).abs_diff(b.seconds.unwrap_or(0)) <= 1
}

/// Groups consecutive updates of different refs by the start of their push, if hooks recorded it. Reflogs do not, so
/// otherwise adjacent updates count as one push. Deletions list no commits and stay by themselves.
fn group_by_push(updates: Vec<(RefTransition, Option<i64>)>) -> Vec<Vec<RefTransition>> {
    let belong_together =
        |a: &Transition, b: &Transition| are_adjacent(a, b) && !a.after.is_null() && !b.after.is_null();
    let mut pushes: Vec<Vec<RefTransition>> = Vec::new();
    let mut names = BTreeSet::new();
    let mut previous_ns = None;
    for (update, started_ns) in updates {
        let is_other_push = previous_ns.is_some() && started_ns.is_some() && previous_ns != started_ns;
        previous_ns = started_ns;

        // A push updates each ref at most once.
        if let Some(push) = pushes.last_mut()
            && !is_other_push
            && push.last().is_some_and(|last| belong_together(&last.transition, &update.transition))
            && names.insert(update.name.clone())
        {
            push.push(update);
        } else {
            names = BTreeSet::from([update.name.clone()]);
            pushes.push(vec![update]);
        }
    }
    pushes
}
