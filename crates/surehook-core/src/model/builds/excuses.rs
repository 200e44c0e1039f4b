//! Learns which updates a CI server does not build, although their class has a precedent.
//!
//! A miss counts against the update's [keys](super::keys) once a later update of its class is built in time, which shows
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

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::attribution::{Dated, dated};
use super::keys::{ChangeKey, UpdateKeys};
use super::{BuildTarget, Reports, UpdateClass};

/// A key with this count needs no build.
pub const MISSES_TO_EXCUSE: i16 = 2;
/// The most keys of one repository and endpoint.
const KEYS_MAX: usize = 500;
/// The most commits beneath an unbuilt head whose statuses are read.
const INNER_HEADS_MAX: usize = 3;

/// The keys of one repository whose builds have been missing at one endpoint. Every change is idempotent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Excuses(pub BTreeMap<(UpdateClass, ChangeKey), MissCount>);

/// How often the builds of one key have been missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissCount {
    pub misses: i16,
    /// A further miss waits for the next build of the class.
    pub has_uncounted_miss: bool,
    /// The time of the update that last changed it. Misses are noticed later than builds, so this restores their order.
    pub pushed_at: Timestamp,
}

impl Excuses {
    /// Whether the update needs no build.
    pub fn cover(&self, update: &UpdateKeys) -> bool {
        let is_excused = |key| self.0.get(&key).is_some_and(|count| count.is_excused());
        !update.keys.is_empty() && keys_with_class(update).all(is_excused)
    }

    /// Records that the update's build has never started.
    pub fn record_miss(&mut self, update: &UpdateKeys, pushed_at: Timestamp) {
        for key in keys_with_class(update) {
            let count = self.0.entry(key).or_insert(MissCount { misses: 0, has_uncounted_miss: true, pushed_at });
            if !count.has_uncounted_miss && !count.is_excused() && count.pushed_at <= pushed_at {
                count.has_uncounted_miss = true;
                count.pushed_at = pushed_at;
            }
        }
        self.enforce_limit();
    }

    /// Records that the update's build has started in time and without help.
    pub fn record_build(&mut self, update: &UpdateKeys, pushed_at: Timestamp) {
        self.clear(update);

        for ((class, _), count) in &mut self.0 {
            if *class == update.class && count.has_uncounted_miss && count.pushed_at < pushed_at {
                *count = MissCount { misses: count.misses + 1, has_uncounted_miss: false, pushed_at };
            }
        }
    }

    /// Forgets the keys of an update that was built, however late. If one of them has never been missed, that one can
    /// have started the build, so the others stay.
    pub fn clear(&mut self, update: &UpdateKeys) {
        if keys_with_class(update).all(|key| self.0.contains_key(&key)) {
            for key in keys_with_class(update) {
                self.0.remove(&key);
            }
        }
    }

    /// Excuses the update's keys at once, because an operator says so.
    pub fn remember(&mut self, update: &UpdateKeys, now: Timestamp) {
        for key in keys_with_class(update) {
            self.0.insert(key, MissCount { misses: MISSES_TO_EXCUSE, has_uncounted_miss: false, pushed_at: now });
        }
        self.enforce_limit();
    }

    /// Forgets the oldest keys, and the excused ones last.
    fn enforce_limit(&mut self) {
        while self.0.len() > KEYS_MAX
            && let Some((key, _)) = self.0.iter().min_by_key(|(_, count)| (count.is_excused(), count.pushed_at))
        {
            let key = key.clone();
            self.0.remove(&key);
        }
    }
}

impl MissCount {
    fn is_excused(self) -> bool {
        self.misses >= MISSES_TO_EXCUSE
    }
}

impl Reports {
    /// The commits that may have been pushed and built just before a polled head, newest first. A workflow's own commit
    /// often follows the push that started it within one poll. Empty unless the update needs an excuse.
    pub fn inner_heads_to_read(&self, push: &BuildTarget) -> &[String] {
        let Some(update) = self.own.get(&push.event_id).filter(|update| update.is_pusher_unknown) else { return &[] };
        if !self.precedents.as_ref().is_some_and(|precedents| precedents.has(&update.precedent_class())) {
            return &[];
        }
        update.inner_heads.get(..INNER_HEADS_MAX).unwrap_or(&update.inner_heads)
    }

    /// The newest of [`Self::inner_heads_to_read`] whose build the update can have started.
    pub fn built_inner_head(&self, push: &BuildTarget) -> Option<&str> {
        let update = self.own.get(&push.event_id)?;
        let is_for_update = |dated: &Dated<'_>| {
            dated.started_at >= update.earliest_at && dated.report.fits(&update.class) && !dated.report.excludes(update)
        };
        let is_built =
            |commit: &&str| dated(self.statuses.get(*commit).into_iter().flatten()).iter().any(is_for_update);
        self.inner_heads_to_read(push).iter().map(String::as_str).find(is_built)
    }
}

fn keys_with_class(update: &UpdateKeys) -> impl Iterator<Item = (UpdateClass, ChangeKey)> {
    update.keys.iter().map(|key| (update.class.clone(), key.clone()))
}
