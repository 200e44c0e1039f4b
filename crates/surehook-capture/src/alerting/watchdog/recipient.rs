//! The incidents of one receiver: the watchdog's own conditions, the pages that the outbox cannot deliver, and the pages
//! that the planner opens for problems that the outbox has not sent. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use surehook_core::model::alert::Alert;
use surehook_core::model::problem::page::{Page, PageMessage, PageNumbers};
use surehook_core::model::problem::planner::{self, Facts, HISTORY, OpenProblem};
use surehook_core::model::problem::{Cause, DATABASE_SUBJECT, Kind, Severity};
use uuid::Uuid;

use super::Condition;
use super::channel::Channel;
use super::incident::{Incident, Reading};
use super::known::{Known, Stored};

/// Beyond this many incidents, only critical ones are added. The others wait for the outbox.
const INCIDENTS_MAX: usize = 20;
/// Either of these and an unavailable database are one incident.
const DATABASE_FAULTS: [Kind; 2] = [Kind::DiskFull, Kind::DatabaseUnwritable];

/// The kind, subject and number of a page. The watchdog's own conditions have an empty subject.
pub(super) type Key = (String, String, i32);

/// The result of one check.
pub(super) struct Situation {
    /// Each of the watchdog's own conditions, and how long it must last.
    pub(super) conditions: Vec<(Condition, Reading, Duration)>,
    pub(super) known: Vec<Known>,
    pub(super) stored: Arc<Stored>,
    /// Set while the outbox cannot deliver alerts: how long they still wait for it.
    pub(super) outbox_grace: Option<Duration>,
    pub(super) is_database_reachable: bool,
    /// Why it is not.
    pub(super) database_cause: Cause,
    /// The time that the alerting loop needs to store an alert.
    pub(super) alerting_delay: Duration,
    pub(super) began: Instant,
    pub(super) ended: Instant,
    pub(super) now: Timestamp,
}

pub(super) struct Recipient {
    pub(super) channel: Channel,
    /// By their kind.
    conditions: BTreeMap<String, Tracked>,
    incidents: BTreeMap<Key, Tracked>,
    /// The pages that this watchdog has opened, and that the outbox does not have.
    own_pages: Vec<Page>,
    /// The numbers of those pages, and of the conditions.
    numbers: PageNumbers,
    /// The pages that it has resolved, until the database has their numbers.
    pub(super) retired: Vec<(Alert, i32)>,
    /// The open pages that the outbox has delivered to it.
    delivered: BTreeSet<Key>,
}

pub(super) struct Tracked {
    pub(super) incident: Incident,
    pub(super) message: PageMessage,
    pub(super) number: i32,
}

impl Tracked {
    fn new(incident: Incident, (kind, subject, number): Key, opened_at: Timestamp) -> Self {
        let name = String::new();
        let details = String::new();
        let alert = Alert { alert_id: Uuid::new_v4(), kind, subject, name, details, opened_at, resolved_at: None };
        Self { incident, message: PageMessage::new(alert, number), number }
    }

    pub(super) fn key(&self) -> Key {
        (self.message.alert.kind.clone(), self.message.alert.subject.clone(), self.number)
    }
}

pub(super) fn key_of(page: &Page) -> Key {
    (page.kind.name().to_owned(), page.message.alert.subject.clone(), page.number)
}

impl Recipient {
    /// `inherited` are the incidents that an earlier process left open.
    pub(super) fn new(channel: Channel, inherited: Vec<Key>, now: Timestamp) -> Self {
        let mut this = Self {
            channel,
            conditions: BTreeMap::new(),
            incidents: BTreeMap::new(),
            own_pages: Vec::new(),
            numbers: PageNumbers::default(),
            retired: Vec::new(),
            delivered: BTreeSet::new(),
        };
        for key in inherited {
            let (kind, subject, number) = key.clone();
            let tracked = Tracked::new(Incident::inherited(), key.clone(), now);
            if subject.is_empty() {
                this.conditions.insert(kind, tracked);
            } else if let Some(kind) = Kind::parse(&kind) {
                this.numbers.record(kind.name(), &subject, number);
                this.own_pages.push(Page::inherited(tracked.message.clone(), kind, number, subject));
                this.incidents.insert(key, tracked);
            }
        }
        this
    }

    /// The channel, and everything that may have a message to send over it.
    pub(super) fn outgoing(&mut self) -> (&Channel, impl Iterator<Item = &mut Tracked>) {
        (&self.channel, self.conditions.values_mut().chain(self.incidents.values_mut()))
    }

    /// The incidents whose trigger the receiver has accepted.
    pub(super) fn acknowledged(&self) -> impl Iterator<Item = Key> {
        let all = self.conditions.values().chain(self.incidents.values());
        all.filter(|tracked| tracked.incident.is_acknowledged()).map(Tracked::key)
    }

    /// Records which open pages are enqueued. They have been delivered unless the endpoint has pending deliveries.
    pub(super) fn record_enqueued(&mut self, enqueued: &BTreeSet<Key>, has_pending: bool) {
        self.delivered = if has_pending { &self.delivered & enqueued } else { enqueued.clone() };
    }

    pub(super) fn observe(&mut self, situation: &Situation) {
        self.observe_pages(situation);
        for (condition, reading, hold) in &situation.conditions {
            if self.channel.direct.is_some() || *condition == Condition::DatabaseUnavailable {
                self.observe_condition(*condition, reading.clone(), *hold, situation);
            }
        }
    }

    /// The configured destination has one key for each condition. Only this watchdog uses it, so its messages are ordered.
    fn observe_condition(&mut self, condition: Condition, reading: Reading, hold: Duration, situation: &Situation) {
        let is_covered = self.is_covered(condition, situation);
        // An alert endpoint is about to get the stored alert for the same cause.
        let is_endpoint = self.channel.endpoint.is_some();
        let hold = if is_endpoint && condition.kind().is_some() { hold + situation.alerting_delay } else { hold };
        let kind = condition.as_str();
        let is_numbered = self.channel.direct.is_none();
        let last = self.numbers.last(kind, DATABASE_SUBJECT).max(situation.stored.numbers.last(kind, DATABASE_SUBJECT));
        let key = (kind.to_owned(), String::new(), if is_numbered { last + 1 } else { 1 });
        let new = Tracked::new(Incident::new(hold, !is_numbered && self.channel.is_pagerduty()), key, situation.now);
        let (message, number) = (new.message.clone(), new.number);
        let tracked = self.conditions.entry(kind.to_owned()).or_insert(new);
        if matches!(reading, Reading::Failing(_)) && !tracked.incident.is_open() {
            if is_covered {
                return;
            }
            tracked.message = PageMessage { cause: situation.database_cause, ..message };
            // An incident whose resolve has not arrived goes on.
            if !tracked.incident.is_active() {
                tracked.number = number;
            }
        }
        let is_ending = reading == Reading::Healthy && tracked.incident.is_active();
        tracked.incident.hold = hold;
        tracked.incident.observe(reading, situation.began, situation.ended);
        if is_numbered && is_ending && self.numbers.last(kind, DATABASE_SUBJECT) < tracked.number {
            self.numbers.record(kind, DATABASE_SUBJECT, tracked.number);
            let alert = tracked.message.alert.clone();
            let alert = Alert { subject: DATABASE_SUBJECT.into(), resolved_at: Some(situation.now), ..alert };
            self.retired.push((alert, tracked.number));
        }
    }

    /// Whether the receiver learns of the condition from a problem.
    fn is_covered(&self, condition: Condition, situation: &Situation) -> bool {
        let Some(kind) = condition.kind() else {
            let open = self.incidents.iter().filter(|(_, tracked)| tracked.incident.is_open()).map(|(key, _)| key);
            let mut kinds = open.chain(&self.delivered).filter_map(|(kind, ..)| Kind::parse(kind));
            return kinds.any(|kind| DATABASE_FAULTS.contains(&kind));
        };
        self.channel.endpoint.is_some()
            && situation.known.iter().any(|known| known.kind == kind || kind.explained_by().contains(&known.kind))
    }

    fn observe_pages(&mut self, situation: &Situation) {
        let stored = if self.channel.endpoint.is_some() { &situation.stored.pages[..] } else { &[] };
        let enqueued: BTreeMap<Key, &Page> = stored.iter().map(|page| (key_of(page), page)).collect();
        let is_recent = |page: &Page| page.is_open() || situation.now < page.opened_at() + HISTORY;
        self.own_pages.retain(|page| is_recent(page) && !enqueued.contains_key(&key_of(page)));
        // The outbox sends the resolutions of these.
        self.incidents
            .retain(|key, _| !self.delivered.contains(key) && enqueued.get(key).is_none_or(|page| page.is_open()));

        // A new page is planned again at each check until its hold has passed, because its cause may be found meanwhile.
        let planned = self.plan(stored, situation);
        let mut wanted = BTreeSet::from_iter(self.own_pages.iter().filter(|page| page.is_open()).map(key_of));
        for page in stored.iter().filter(|page| page.is_open()).chain(&planned) {
            if self.track(page, situation) {
                wanted.insert(key_of(page));
            }
        }
        for (key, tracked) in &mut self.incidents {
            let details = &tracked.message.alert.details;
            let reading = if wanted.contains(key) { Reading::Failing(details.clone()) } else { Reading::Healthy };
            tracked.incident.observe(reading, situation.began, situation.ended);
        }
        self.incidents.retain(|key, tracked| tracked.incident.is_active() || wanted.contains(key));
        for page in planned {
            if self.incidents.get(&key_of(&page)).is_some_and(|tracked| tracked.incident.is_open()) {
                self.numbers.record(page.kind.name(), &page.message.alert.subject, page.number);
                self.own_pages.push(page);
            }
        }
    }

    /// Updates and resolves the watchdog's own pages, and returns the new ones that are due.
    fn plan(&mut self, stored: &[Page], situation: &Situation) -> Vec<Page> {
        if situation.outbox_grace.is_none() && !self.own_pages.iter().any(Page::is_open) {
            return Vec::new();
        }
        let problems = Vec::from_iter(situation.known.iter().filter_map(|known| self.problem(known, situation)));
        let mut pages = [stored, &self.own_pages].concat();
        pages.sort_by_key(Page::opened_at);
        let mut numbers = situation.stored.numbers.clone();
        numbers.merge(&self.numbers);
        let scopes = &situation.stored.scopes;
        let plan = planner::plan(
            Facts { problems: &problems, scopes, numbers: &numbers, mute: &[], now: situation.now },
            &pages,
        );
        for page in plan.changed.into_iter().chain(plan.resolved) {
            let Some(own) = self.own_pages.iter_mut().find(|own| key_of(own) == key_of(&page)) else { continue };
            if !page.is_open() {
                self.retired.push((page.message.alert.clone(), page.number));
            }
            *own = page;
        }
        plan.opened
    }

    /// A destination that is no alert endpoint gets only the problems of this process that the outbox has not accepted.
    fn problem(&self, known: &Known, situation: &Situation) -> Option<OpenProblem> {
        let mut open = known.open.clone();
        if self.channel.endpoint.is_none() {
            if !known.is_local {
                return None;
            }
            let mut named = situation.stored.pages.iter().filter(|page| page.is_open()).flat_map(|page| &page.named);
            let is_enqueued = named.any(|named| named.kind == known.kind && named.subject == open.problem.subject);
            open.problem.is_tentative |= is_enqueued && known.kind != Kind::DatabaseUnwritable;
        }
        open.problem.is_tentative |= self.is_effect_of_outage(known.kind, situation);
        Some(open)
    }

    /// Returns whether the watchdog is to send this open page, or keep it open.
    fn track(&mut self, page: &Page, situation: &Situation) -> bool {
        let key = key_of(page);
        let tracked = self.incidents.get(&key);
        if tracked.is_some_and(|tracked| tracked.incident.is_active()) {
            return true;
        }
        let is_critical = page.kind.severity() == Some(Severity::Critical);
        let has_room = tracked.is_some() || is_critical || self.incidents.len() < INCIDENTS_MAX;
        let is_needed = has_room && !self.delivered.contains(&key) && !self.is_effect_of_outage(page.kind, situation);
        let Some(hold) = situation.outbox_grace.filter(|_| is_needed) else { return false };
        let new = Tracked::new(Incident::new(hold, false), key.clone(), situation.now);
        let tracked = self.incidents.entry(key).or_insert(new);
        tracked.incident.hold = hold;
        tracked.message = page.message.clone();
        true
    }

    /// `database_away` is no problem of the planner, because it cannot be stored.
    fn is_effect_of_outage(&self, kind: Kind, situation: &Situation) -> bool {
        if DATABASE_FAULTS.contains(&kind) {
            let outage = self.conditions.get(Condition::DatabaseUnavailable.as_str());
            return outage.is_some_and(|tracked| tracked.incident.is_open());
        }
        kind.explained_by().contains(&Kind::DatabaseUnwritable) && !situation.is_database_reachable
    }
}
