//! Arranges hook records into the attempted updates of each ref, in order. Pure.

use std::collections::HashMap;

use gix::ObjectId;

/// How far back a record looks for an earlier stage of its update. Concurrent pushes can come between them.
const STAGES_APART_MAX: usize = 16;

/// One attempt to update a ref.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// `None` if the command did not specify it.
    pub before: Option<ObjectId>,
    pub after: ObjectId,
    /// The Unix time of its last record before the ref changed. It identifies the attempt within its ref.
    pub time_ns: i64,
    /// The start of its push or command, which all refs of that share.
    pub started_ns: i64,
    /// Git had locked the ref.
    pub is_prepared: bool,
    /// The ref really had the value.
    pub is_committed: bool,
    pub is_push: bool,
    /// Its record shows that neither a push nor a forge made it.
    pub is_direct: bool,
    /// The index of its file, which one git process wrote.
    pub process: usize,
}

/// The attempts of each ref.
#[derive(Debug, Default)]
pub(super) struct Journal(pub(super) HashMap<Vec<u8>, Vec<Attempt>>);

impl Journal {
    /// Adds an attempt, which replaces an earlier stage or a failed try of the same update.
    pub(super) fn begin(&mut self, name: &[u8], mut attempt: Attempt) {
        let attempts = self.0.entry(name.to_vec()).or_default();
        let is_replaced = |(age, earlier): &(usize, &Attempt)| {
            // Git deletes a ref in two transactions, of which the first only changes packed-refs.
            let is_first_half = *age == 0 && earlier.after.is_null() && earlier.before.is_none();
            earlier.after == attempt.after
                && (is_first_half || (!earlier.is_committed && (*age == 0 || !earlier.is_prepared)))
        };
        let replaced = attempts.iter().rev().enumerate().take(STAGES_APART_MAX).find(is_replaced).map(|(age, _)| age);
        if let Some(age) = replaced {
            let earlier = attempts.remove(attempts.len() - 1 - age);
            if attempt.is_prepared && earlier.is_push && (!earlier.is_prepared || earlier.process == attempt.process) {
                attempt.is_push = true;
                attempt.is_direct = false;
                attempt.started_ns = earlier.started_ns;
                attempt.before = attempt.before.or(earlier.before);
            }
        }
        attempts.push(attempt);
    }

    /// The times at which direct commands created a branch or tag, in order.
    pub(super) fn direct_creations_ns(&self) -> Vec<i64> {
        let mut times_ns = Vec::new();
        let is_counted = |name: &[u8]| name.starts_with(b"refs/heads/") || name.starts_with(b"refs/tags/");
        for (_, attempts) in self.0.iter().filter(|(name, _)| is_counted(name)) {
            // An update without a specified old value looks like a creation, so each ref counts at most once.
            let first = attempts.iter().find(|attempt| attempt.is_prepared && !attempt.after.is_null());
            let creation = first.filter(|attempt| attempt.is_direct && attempt.before.is_none());
            times_ns.extend(creation.map(|attempt| attempt.time_ns));
        }
        times_ns.sort_unstable();
        times_ns
    }

    /// Notes that the latest attempt to set a ref to `after` succeeded.
    pub(super) fn commit(&mut self, name: &[u8], after: ObjectId) {
        let recent = self.0.get_mut(name).into_iter().flatten().rev();
        if let Some(attempt) = recent.take(STAGES_APART_MAX).find(|attempt| attempt.after == after) {
            attempt.is_committed = true;
        }
    }
}
