//! What the watchdog knows after a check: the last reading of the database, and the problems of this process. Pure.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::alerts::problem::page::{Page, PageNumbers};
use surehook_core::model::alerts::problem::scopes::Scopes;
use surehook_core::model::alerts::problem::{Kind, OpenProblem, Problem};

use crate::alerts::planner::{FLAPPING_QUIET, Facts};

/// The quiet time after flapping is at most this multiple of `watchdog.database_unavailable_s`.
const QUIET_FACTOR: u32 = 20;

/// What the database held at the last reading.
#[derive(Debug, Default)]
pub(super) struct Stored {
    pub(super) problems: Vec<OpenProblem>,
    /// The outbox delivers these, and their resolves.
    pub(super) pages: Vec<Page>,
    pub(super) numbers: PageNumbers,
    /// Also covers the subjects of this process's problems.
    pub(super) scopes: Scopes,
}

pub(super) struct Situation {
    /// The problems that the watchdog has measured itself. Their subject is empty, except for a new address.
    pub(super) measured: Vec<Problem>,
    /// The problems that other code in this process has detected.
    pub(super) local: Vec<Problem>,
    /// The stored and the local problems, oldest first.
    pub(super) known: Vec<OpenProblem>,
    pub(super) stored: Arc<Stored>,
    pub(super) is_database_reachable: bool,
    /// Set while the outbox cannot deliver pages: how long they still wait for it.
    pub(super) outbox_grace: Option<Duration>,
    /// How long the database must be unavailable.
    pub(super) outage_hold: Duration,
    /// The other measurements already include a duration, so they only need a second check.
    pub(super) confirmation_hold: Duration,
    /// The time that the alerting loop needs to store an alert.
    pub(super) alerting_delay: Duration,
    pub(super) check: Range<Instant>,
    pub(super) now: Timestamp,
}

impl Situation {
    pub(super) fn known_of(&self, kind: Kind) -> impl Iterator<Item = &Problem> {
        self.known.iter().map(|open| &open.problem).filter(move |problem| problem.kind == kind)
    }

    pub(super) fn facts<'a>(&'a self, problems: &'a [OpenProblem]) -> Facts<'a> {
        let quiet = SignedDuration::try_from(self.outage_hold.saturating_mul(QUIET_FACTOR));
        let quiet = quiet.map_or(FLAPPING_QUIET, |quiet| quiet.min(FLAPPING_QUIET));
        Facts { problems, scopes: &self.stored.scopes, numbers: &self.stored.numbers, mute: &[], quiet, now: self.now }
    }
}

/// A local problem replaces its stored alert. Omits muted kinds.
pub(super) fn merge(stored: &[OpenProblem], local: &[Problem], mute: &[String], now: Timestamp) -> Vec<OpenProblem> {
    let mut known = stored.to_vec();
    for problem in local {
        match known.iter_mut().find(|open| open.problem.has_key_of(problem)) {
            Some(open) => open.problem = problem.clone(),
            None => known.push(OpenProblem::unstored(problem.clone(), now)),
        }
    }
    known.retain(|open| !mute.iter().any(|kind| kind == open.problem.kind.name()));
    known
}
