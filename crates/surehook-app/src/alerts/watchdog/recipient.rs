//! The pages of one receiver: those that the outbox cannot deliver, and those that the planner opens in memory. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use surehook_core::model::alerts::Alert;
use surehook_core::model::alerts::problem::page::{Page, PageMessage, PageNumbers};
use surehook_core::model::alerts::problem::{DATABASE_SUBJECT, Kind, OpenProblem, Severity};
use uuid::Uuid;

use super::MEASURED_KINDS;
use super::channel::{Channel, Key, measured_key};
use super::situation::Situation;
use super::transmission::{Remote, Transmission};
use crate::alerts::planner::{self, Facts, HISTORY};

/// Beyond this many pages, only critical ones are added. The others wait for the outbox.
const PAGES_MAX: usize = 20;

#[derive(Default)]
pub(super) struct Recipient {
    pub(super) channel: Channel,
    pub(super) transmissions: BTreeMap<Key, Transmission>,
    /// The pages that this watchdog has opened, and that the outbox does not have.
    own_pages: Vec<Page>,
    /// The numbers of those pages.
    numbers: PageNumbers,
    /// The pages that it has resolved, until the database has their numbers.
    pub(super) retired: Vec<(Alert, i32)>,
    /// The open pages that the outbox has delivered to it.
    delivered: BTreeSet<Key>,
}

pub(super) fn key_of(page: &Page) -> Key {
    let subject = &page.message.alert.subject;
    if subject.is_empty() { measured_key(page.kind) } else { (page.kind, subject.clone(), page.number) }
}

/// The message of a page whose text is unknown, which is enough for a resolve.
pub(super) fn blank_message((kind, subject, number): &Key, opened_at: Timestamp) -> PageMessage {
    let kind = kind.name().to_owned();
    let subject = subject.clone();
    let name = String::new();
    let details = String::new();
    let alert = Alert { alert_id: Uuid::new_v4(), kind, subject, name, details, opened_at, resolved_at: None };
    PageMessage::new(alert, *number)
}

impl Recipient {
    /// `inherited` are the pages that an earlier process left open.
    pub(super) fn new(channel: Channel, inherited: Vec<Key>, now: Timestamp) -> Self {
        let mut this = Self { channel, ..Self::default() };
        // An earlier process may have left no markers, and PagerDuty ignores a needless resolve.
        if this.channel.is_pagerduty() {
            for key in MEASURED_KINDS.map(measured_key) {
                this.transmissions.insert(key.clone(), Transmission::new(blank_message(&key, now), Remote::Unknown));
            }
        }
        for (kind, mut subject, number) in inherited {
            // Releases up to 0.5.0 recorded no subject for `database_away`.
            if subject.is_empty() && this.channel.direct.is_none() {
                subject = DATABASE_SUBJECT.into();
            }
            let key = (kind, subject.clone(), number);
            let message = blank_message(&key, now);
            this.numbers.record(kind.name(), &subject, number);
            this.own_pages.push(Page::inherited(message.clone(), kind, number, subject));
            this.transmissions.insert(key, Transmission::new(message, Remote::Open));
        }
        this
    }

    /// The pages whose trigger the receiver has accepted.
    pub(super) fn acknowledged(&self) -> impl Iterator<Item = Key> {
        self.transmissions.iter().filter(|(_, sent)| sent.is_acknowledged).map(|(key, _)| key.clone())
    }

    /// Records which open pages are enqueued. They have been delivered unless the endpoint has pending deliveries.
    pub(super) fn record_enqueued(&mut self, enqueued: &BTreeSet<Key>, has_pending: bool) {
        self.delivered = if has_pending { &self.delivered & enqueued } else { enqueued.clone() };
    }

    pub(super) fn observe(&mut self, situation: &Situation) {
        let stored = if self.channel.endpoint.is_some() { &situation.stored.pages[..] } else { &[] };
        let enqueued: BTreeMap<Key, &Page> = stored.iter().map(|page| (key_of(page), page)).collect();
        let is_recent = |page: &Page| page.message.alert.resolved_at.is_none_or(|at| situation.now < at + HISTORY);
        self.own_pages.retain(|page| is_recent(page) && !enqueued.contains_key(&key_of(page)));
        // The outbox sends the resolves of these.
        self.transmissions
            .retain(|key, _| !self.delivered.contains(key) && enqueued.get(key).is_none_or(|page| page.is_open()));

        // A new page is planned again at each check until its hold has passed, because its cause may be found meanwhile.
        let planned = self.plan(stored, situation);
        let mut wanted = BTreeSet::from_iter(self.own_pages.iter().filter(|page| page.is_open()).map(key_of));
        for page in stored.iter().filter(|page| page.is_open()).chain(&planned) {
            if self.track(page, situation) {
                wanted.insert(key_of(page));
            }
        }
        for (key, transmission) in &mut self.transmissions {
            transmission.observe(wanted.contains(key), &situation.check);
        }
        self.transmissions.retain(|_, transmission| transmission.is_active() || transmission.timer.since.is_some());
        for mut page in planned {
            let Some(sent) = self.transmissions.get(&key_of(&page)).filter(|sent| sent.is_open) else { continue };
            for named in &mut page.named {
                named.is_flapping |= sent.timer.is_flapping;
            }
            self.numbers.record(page.kind.name(), &page.message.alert.subject, page.number);
            self.own_pages.push(page);
        }
    }

    /// Updates and resolves the watchdog's own pages, and returns the new ones that are due.
    fn plan(&mut self, stored: &[Page], situation: &Situation) -> Vec<Page> {
        let is_healthy = situation.outbox_grace.is_none() && situation.measured.is_empty();
        if is_healthy && !self.own_pages.iter().any(Page::is_open) {
            return Vec::new();
        }
        let problems = self.problems(situation);
        let mut pages = [stored, &self.own_pages].concat();
        pages.sort_by_key(Page::opened_at);
        let mut numbers = situation.stored.numbers.clone();
        numbers.merge(&self.numbers);
        let plan = planner::plan(Facts { numbers: &numbers, ..situation.facts(&problems) }, &pages);
        for page in plan.changed.into_iter().chain(plan.resolved) {
            let mut own_pages = self.own_pages.iter_mut();
            let Some(own) = own_pages.find(|own| own.message.dedup_key == page.message.dedup_key) else { continue };
            if !page.is_open() && key_of(&page) != measured_key(page.kind) {
                self.retired.push((page.message.alert.clone(), page.number));
            }
            *own = page;
        }
        plan.opened
    }

    /// The problems that are addressed to this receiver.
    fn problems(&self, situation: &Situation) -> Vec<OpenProblem> {
        let is_endpoint = self.channel.endpoint.is_some();
        let mut problems = situation.known.clone();

        // Any other destination gets only the problems of this process that the outbox has not accepted.
        if !is_endpoint {
            problems.retain(|open| situation.local.iter().any(|local| local.has_key_of(&open.problem)));
            for OpenProblem { problem, .. } in &mut problems {
                let open = situation.stored.pages.iter().filter(|page| page.is_open());
                let mut named = open.flat_map(|page| &page.named).filter(|named| named.keeps_page_open());
                let is_enqueued = named.any(|named| named.kind == problem.kind && named.subject == problem.subject);
                problem.is_tentative |= is_enqueued && problem.kind != Kind::DatabaseUnwritable;
            }
        }

        for mut problem in situation.measured.iter().cloned() {
            match (&self.channel.direct, problem.kind) {
                // An alert endpoint gets the stored alert instead.
                (Some(_), kind) => problem.is_tentative |= is_endpoint && situation.known_of(kind).next().is_some(),
                (None, Kind::DatabaseAway) if problem.subject.is_empty() => problem.subject = DATABASE_SUBJECT.into(),
                (None, Kind::DatabaseAway) => {}
                (None, _) => continue,
            }
            problems.push(OpenProblem::unstored(problem, situation.now));
        }
        problems
    }

    /// Returns whether the watchdog is to send this open page, or keep it open.
    fn track(&mut self, page: &Page, situation: &Situation) -> bool {
        let key = key_of(page);
        let existing = self.transmissions.get(&key);
        if existing.is_some_and(|sent| sent.is_open) {
            return true;
        }
        let was_sent = existing.is_some_and(Transmission::is_active);
        let Some(hold) = self.hold(&key, situation) else { return was_sent };
        let new = || Transmission::new(page.message.clone(), Remote::Resolved);
        let transmission = self.transmissions.entry(key).or_insert_with(new);
        transmission.timer.hold = hold;
        transmission.message = page.message.clone();
        true
    }

    /// How long a page must be due before the watchdog sends it. `None` if it is left to the outbox.
    fn hold(&self, key: &Key, situation: &Situation) -> Option<Duration> {
        let (kind, ..) = *key;
        if kind == Kind::DatabaseAway {
            return Some(situation.outage_hold);
        }
        if *key == measured_key(kind) {
            let until_stored = if self.channel.endpoint.is_some() { situation.alerting_delay } else { Duration::ZERO };
            return Some(situation.confirmation_hold + until_stored);
        }
        let is_critical = kind.severity() == Some(Severity::Critical);
        let has_room = is_critical || self.transmissions.contains_key(key) || self.transmissions.len() < PAGES_MAX;
        situation.outbox_grace.filter(|_| has_room && !self.delivered.contains(key))
    }
}
