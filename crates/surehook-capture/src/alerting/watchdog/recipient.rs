//! The incidents of one receiver. It gets one for each cause, however many sources report that cause. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use surehook_core::model::alert::Alert;
use surehook_core::model::problem::causes::Causes;
use surehook_core::model::problem::{Kind, Severity};

use super::Condition;
use super::channel::Channel;
use super::incident::{Incident, Reading};
use super::known::{Key, Known, new_alert};

/// Beyond this many incidents, only critical ones are added. The others wait for the outbox.
const INCIDENTS_MAX: usize = 20;
/// Either of these and an unavailable database are one incident.
const DATABASE_FAULTS: [Kind; 2] = [Kind::DiskFull, Kind::DatabaseUnwritable];

/// The result of one check.
pub(super) struct Situation {
    /// Each of the watchdog's own conditions, and how long it must last.
    pub(super) conditions: Vec<(Condition, Reading, Duration)>,
    pub(super) known: BTreeMap<Key, Known>,
    pub(super) causes: Causes,
    /// Set while the outbox cannot deliver alerts: how long they still wait for it.
    pub(super) outbox_grace: Option<Duration>,
    pub(super) is_database_reachable: bool,
    /// The time that the alerting loop needs to store an alert.
    pub(super) alerting_delay: Duration,
    pub(super) began: Instant,
    pub(super) ended: Instant,
    pub(super) now: Timestamp,
}

pub(super) struct Recipient {
    pub(super) channel: Channel,
    pub(super) incidents: BTreeMap<Key, Tracked>,
    /// The open alerts that the outbox has delivered to it.
    delivered: BTreeSet<Key>,
}

pub(super) struct Tracked {
    pub(super) incident: Incident,
    pub(super) alert: Alert,
    was_enqueued: bool,
}

impl Tracked {
    fn new(incident: Incident, alert: Alert) -> Self {
        Self { incident, alert, was_enqueued: false }
    }
}

impl Recipient {
    /// `inherited` are the incidents that an earlier process left open.
    pub(super) fn new(channel: Channel, inherited: Vec<Key>, now: Timestamp) -> Self {
        let track = |key: Key| (key.clone(), Tracked::new(Incident::inherited(), new_alert(&key, now)));
        Self { channel, incidents: inherited.into_iter().map(track).collect(), delivered: BTreeSet::new() }
    }

    /// Records which alerts are enqueued. They have been delivered unless the endpoint has pending deliveries.
    pub(super) fn record_enqueued(&mut self, enqueued: &BTreeSet<Key>, has_pending: bool) {
        self.delivered = if has_pending { &self.delivered & enqueued } else { enqueued.clone() };
    }

    pub(super) fn observe(&mut self, situation: &Situation) {
        self.observe_problems(situation);
        for (condition, reading, hold) in &situation.conditions {
            if self.channel.direct.is_some() || *condition == Condition::DatabaseUnavailable {
                self.observe_condition(*condition, reading.clone(), *hold, situation);
            }
        }
    }

    fn observe_condition(&mut self, condition: Condition, reading: Reading, hold: Duration, situation: &Situation) {
        let is_endpoint = self.channel.endpoint.is_some();
        let is_covered = situation.known.iter().any(|(key, known)| match condition.kind() {
            None => DATABASE_FAULTS.contains(&known.kind) && (self.delivered.contains(key) || self.is_open(key)),
            Some(kind) => is_endpoint && (known.kind == kind || kind.explained_by().contains(&known.kind)),
        });
        // An alert endpoint is about to get the stored alert for the same cause.
        let hold = if is_endpoint && condition.kind().is_some() { hold + situation.alerting_delay } else { hold };
        let key = condition.key();
        let may_be_open = self.channel.direct.is_some() && self.channel.is_pagerduty();
        let new = Tracked::new(Incident::new(hold, may_be_open), new_alert(&key, situation.now));
        let tracked = self.incidents.entry(key).or_insert(new);
        if matches!(reading, Reading::Failing(_)) && !tracked.incident.is_open() {
            if is_covered {
                return;
            }
            tracked.alert = new_alert(&condition.key(), situation.now);
        }
        tracked.incident.hold = hold;
        tracked.incident.observe(reading, situation.began, situation.ended);
    }

    fn observe_problems(&mut self, situation: &Situation) {
        let Situation { known, began, ended, .. } = situation;
        let mut undelivered = BTreeSet::new();
        for (key, problem) in known {
            let has_room = self.incidents.len() < INCIDENTS_MAX || problem.kind.severity() == Some(Severity::Critical);
            let Some(hold) = situation.outbox_grace else { break };
            if (has_room || self.incidents.contains_key(key)) && self.needs(key, problem, situation) {
                let new = Tracked::new(Incident::new(hold, false), problem.alert.clone());
                self.incidents.entry(key.clone()).or_insert(new).incident.hold = hold;
                undelivered.insert(key);
            }
        }
        let is_endpoint = self.channel.endpoint.is_some();
        for (key, tracked) in self.incidents.iter_mut().filter(|((_, subject), _)| !subject.is_empty()) {
            let problem = known.get(key);
            tracked.was_enqueued |= is_endpoint && problem.is_some_and(|problem| problem.is_enqueued);
            if self.delivered.contains(key) || (tracked.was_enqueued && problem.is_none()) {
                // The outbox sends the resolution.
                tracked.incident = Incident::new(Duration::ZERO, false);
                continue;
            }
            let problem = problem.filter(|_| undelivered.contains(key) || tracked.incident.is_active());
            let reading = problem.map_or(Reading::Healthy, |problem| Reading::Failing(problem.alert.details.clone()));
            tracked.incident.observe(reading, *began, *ended);
        }
        self.incidents
            .retain(|key, tracked| key.1.is_empty() || tracked.incident.is_active() || undelivered.contains(key));
    }

    /// Whether this receiver would otherwise not learn of the problem or its cause.
    fn needs(&self, key: &Key, problem: &Known, situation: &Situation) -> bool {
        let is_effect_of_outage = if DATABASE_FAULTS.contains(&problem.kind) {
            self.is_open(&Condition::DatabaseUnavailable.key())
        } else {
            let needs_database = problem.kind.explained_by().contains(&Kind::DatabaseUnwritable);
            needs_database && !situation.is_database_reachable
        };
        self.subscribes_to(problem)
            && !self.delivered.contains(key)
            && !is_effect_of_outage
            && !situation
                .known
                .values()
                .any(|cause| problem.is_explained_by(cause, &situation.causes) && self.subscribes_to(cause))
    }

    /// A destination that is no alert endpoint gets only the problems of this process that the outbox has not accepted.
    fn subscribes_to(&self, problem: &Known) -> bool {
        self.channel.endpoint.is_some()
            || (problem.is_local && (!problem.is_enqueued || problem.kind == Kind::DatabaseUnwritable))
    }

    fn is_open(&self, key: &Key) -> bool {
        self.incidents.get(key).is_some_and(|tracked| tracked.incident.is_open())
    }
}
