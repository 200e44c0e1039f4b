//! Learns which updates a CI server does not build, although their class has a precedent.
//!
//! A miss counts against the update's keys once a later update of its class is built in time, which shows
//! that the CI server works. So nothing is learned during an outage, and all of its misses count as one.
//!
//! | Push to `main` | Build | The count of the bot's keys |
//! |---|---|---|
//! | A bot's release commit | Missing | 0 |
//! | A person's commit | Starts | 1 |
//! | Two release commits | Both missing | 1 |
//! | A person's commit | Starts | 2 |
//! | A release commit | Excused | 2 |
//! | A release commit | Starts | 0 |
//!
//! A key that alone has started three builds is *proven*: its misses show a broken workflow rather than a path filter, so
//! only an operator can excuse it. The builds of all people count together, and after a key's first, so do the lone
//! builds of its whole directory. A missed key stores the count that applied to it.
//!
//! A committer's name is not authenticated, so whoever can push can avoid an alert, as with `[skip ci]`.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::model::builds::facts::class::{UpdateClass, is_only_documentation};
use crate::model::builds::facts::keys::{ChangeKey, UpdateKeys};

/// A key with this count needs no build.
pub const MISSES_TO_EXCUSE: i16 = 2;
/// A key that alone has started this many builds is proven.
pub const BUILDS_TO_PROVE: i16 = 3;
/// The most keys of one repository and endpoint.
const KEYS_MAX: usize = 500;

/// The keys of one repository whose builds have been missing at one endpoint, or that alone have started builds.
/// Every change is idempotent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Excuses(pub BTreeMap<(UpdateClass, ChangeKey), MissCount>);

/// How often the builds of one key have been missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissCount {
    pub misses: i16,
    /// A further miss waits for the next build of the class.
    pub has_uncounted_miss: bool,
    /// The builds of updates that had no other key, up to [`BUILDS_TO_PROVE`].
    pub lone_builds: i16,
    /// The time of the update that last changed it. Misses are noticed later than builds, so this restores their order.
    pub pushed_at: Timestamp,
}

impl Excuses {
    /// Whether the update needs no build.
    pub fn cover(&self, update: &UpdateKeys) -> bool {
        let is_excused = |update: &UpdateKeys| self.are_all(update, MissCount::is_excused);
        is_excused(update) || update.in_any_area().is_some_and(|any| is_excused(&any))
    }

    /// Whether a miss of one of the update's keys has been counted after this time.
    pub(crate) fn has_miss_after(&self, update: &UpdateKeys, time: Timestamp) -> bool {
        let mut counts = keys_with_class(update).filter_map(|key| self.0.get(&key));
        counts.any(|count| count.misses > 0 && count.pushed_at > time)
    }

    /// Whether the update would need no build if none of its keys were proven.
    pub(crate) fn are_all_missed_twice(&self, update: &UpdateKeys) -> bool {
        self.are_all(update, MissCount::is_missed_twice)
    }

    /// Records that the update's build has never started.
    pub fn record_miss(&mut self, update: &UpdateKeys, pushed_at: Timestamp) {
        for (class, key) in keys_with_class(update) {
            let lone_builds = self.lone_builds_for(update, &key);
            let count = self.0.entry((class, key)).or_insert(MissCount::new(pushed_at));
            if !count.has_uncounted_miss && !count.is_missed_twice() && count.pushed_at <= pushed_at {
                *count = MissCount { has_uncounted_miss: true, lone_builds, pushed_at, ..*count };
            }
        }
        self.enforce_limit();
    }

    /// Records that the update's build has started in time and without help.
    pub fn record_build(&mut self, update: &UpdateKeys, pushed_at: Timestamp) {
        self.clear(update);
        self.count_lone_build(update, pushed_at);
        if let Some(any) = update.in_any_area() {
            self.clear(&any);
            self.count_lone_build(&any, pushed_at);
        }

        for ((class, _), count) in &mut self.0 {
            if *class == update.class && count.has_uncounted_miss && count.pushed_at < pushed_at {
                *count = MissCount { misses: count.misses + 1, has_uncounted_miss: false, pushed_at, ..*count };
            }
        }
    }

    /// Forgets the misses of an update that was built, however late. If one of its keys has never been missed, that one
    /// can have started the build, so the others stay.
    pub fn clear(&mut self, update: &UpdateKeys) {
        if !self.are_all(update, MissCount::is_missed) {
            return;
        }
        for key in keys_with_class(update) {
            if let Some(count) = self.0.remove(&key).filter(|count| count.lone_builds > 0) {
                self.0.insert(key, MissCount { misses: 0, has_uncounted_miss: false, ..count });
            }
        }
    }

    /// Excuses the update's keys at once, because an operator says so.
    pub fn remember(&mut self, update: &UpdateKeys, now: Timestamp) {
        for key in keys_with_class(update) {
            self.0.insert(key, MissCount { misses: MISSES_TO_EXCUSE, ..MissCount::new(now) });
        }
        self.enforce_limit();
    }

    fn are_all(&self, update: &UpdateKeys, condition: fn(MissCount) -> bool) -> bool {
        !update.keys.is_empty() && keys_with_class(update).all(|key| self.0.get(&key).copied().is_some_and(condition))
    }

    /// The lone builds of a key's directory, provided that the key or its whole update has started one of them.
    fn lone_builds_for(&self, update: &UpdateKeys, key: &ChangeKey) -> i16 {
        let builds = |key: ChangeKey| self.0.get(&(update.class.clone(), key)).map_or(0, |count| count.lone_builds);
        let own = builds(key.shared()).max(update.lone_key().map_or(0, builds));

        // Workflows commit release notes under people's names, so the rest of the directory says nothing about those.
        if own == 0 || is_only_documentation([&key.area]) { own } else { builds(key.shared().widened()) }
    }

    fn count_lone_build(&mut self, update: &UpdateKeys, pushed_at: Timestamp) {
        let Some(lone_key) = update.lone_key() else { return };
        for key in [lone_key.widened(), lone_key] {
            let count = self.0.entry((update.class.clone(), key)).or_insert(MissCount::new(Timestamp::MIN));
            if count.lone_builds < BUILDS_TO_PROVE && count.pushed_at < pushed_at {
                count.lone_builds += 1;
                count.pushed_at = pushed_at;
            }
        }
        self.enforce_limit();
    }

    /// Forgets the oldest keys, and the excused and proven ones last.
    fn enforce_limit(&mut self) {
        let worth = |count: &MissCount| (count.is_excused(), count.is_proven(), count.pushed_at);
        while self.0.len() > KEYS_MAX
            && let Some((key, _)) = self.0.iter().min_by_key(|(_, count)| worth(count))
        {
            let key = key.clone();
            self.0.remove(&key);
        }
    }
}

impl MissCount {
    fn new(pushed_at: Timestamp) -> Self {
        Self { misses: 0, has_uncounted_miss: false, lone_builds: 0, pushed_at }
    }

    fn is_missed(self) -> bool {
        self.misses > 0 || self.has_uncounted_miss
    }

    fn is_missed_twice(self) -> bool {
        self.misses >= MISSES_TO_EXCUSE
    }

    fn is_proven(self) -> bool {
        self.lone_builds >= BUILDS_TO_PROVE
    }

    fn is_excused(self) -> bool {
        self.is_missed_twice() && !self.is_proven()
    }
}

fn keys_with_class(update: &UpdateKeys) -> impl Iterator<Item = (UpdateClass, ChangeKey)> {
    update.keys.iter().map(|key| (update.class.clone(), key.clone()))
}
