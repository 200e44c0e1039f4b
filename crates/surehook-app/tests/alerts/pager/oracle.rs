//! Compares the pager's incidents with the faults that the test's receivers have seen.

use jiff::Timestamp;

use super::Seconds;
use super::recorder::{Incident, RecordingPager};
use super::simulation::{BUILD_DEADLINE_S, CHECK_EVERY_S};
use super::stories::{CI, DEPLOY, ORDERS, TOPIC};

/// Nothing waits for this long without a page.
pub(super) const WAIT_MAX_S: Seconds = 90;
/// One check notices a change, and its page may wait for the next.
const NOTICE_S: Seconds = 2 * CHECK_EVERY_S;
/// From the third fault of one subject on, a resolve may wait this long.
const FLAPPING_S: Seconds = 600;

/// The subject of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Affected {
    pub(super) endpoint: String,
    pub(super) source: String,
    /// Empty for an application's events.
    pub(super) ref_name: String,
    pub(super) is_build: bool,
}

/// A delivery from its first failure until it succeeds, or a build from its deadline until it ends.
#[derive(Debug)]
struct Fault {
    affected: Affected,
    /// The commit, or the number of the event.
    id: String,
    since: Seconds,
    /// Later events of its source may wait for it.
    holds_lane: bool,
    /// Its last response was 429, so each success of its endpoint postpones its page.
    is_throttled: bool,
    page_by: Seconds,
    until: Option<Seconds>,
}

pub(super) struct Oracle {
    started_at: Timestamp,
    faults: Vec<Fault>,
    successes: Vec<(Affected, Seconds)>,
}

/// An incident, with the faults that its message can have been about.
struct ShownPage<'a> {
    incident: &'a Incident,
    written_at: Seconds,
    named: Vec<&'a Fault>,
}

impl Oracle {
    pub(super) fn new(started_at: Timestamp) -> Self {
        Self { started_at, faults: Vec::new(), successes: Vec::new() }
    }

    pub(super) fn record_failure(&mut self, affected: Affected, id: &str, status: u16, now: Seconds) {
        let known = self.faults.iter().position(|fault| fault.affected == affected && fault.id == id);
        // After a success, a 404 may come from the proxy of a stopped receiver.
        let may_be_stopped =
            status == 404 && self.successes.iter().any(|(other, _)| other.endpoint == affected.endpoint);
        let is_dead_letter = affected.endpoint == ORDERS && !may_be_stopped;
        let page_by = now + if is_dead_letter { NOTICE_S } else { WAIT_MAX_S };
        // The manual's transient failures keep their place in the lane, as does a rejection that has attempts left.
        let is_transient = matches!(status, 408 | 429 | 502..=504 | 520..=524 | 530);
        let holds_lane = is_transient || [CI, DEPLOY].contains(&affected.endpoint.as_str());
        let is_throttled = status == 429;
        match known {
            Some(index) => {
                self.faults[index].page_by = self.faults[index].page_by.min(page_by);
                self.faults[index].is_throttled = is_throttled;
            }
            None => self.faults.push(Fault {
                affected,
                id: id.into(),
                since: now,
                page_by,
                holds_lane,
                is_throttled,
                until: None,
            }),
        }
    }

    /// A push that a forge has reported is a fault until it arrives. Its `endpoint` is the connection.
    pub(super) fn expect_fetch(&mut self, affected: Affected, commit: &str, now: Seconds) {
        self.add_fault(affected, commit, now, now + WAIT_MAX_S);
    }

    /// Whether an earlier delivery to this endpoint may hold back the events of this source.
    pub(super) fn is_lane_held(&self, event: &Affected) -> bool {
        let mut holding = self.faults.iter().filter(|fault| fault.holds_lane && fault.until.is_none());
        holding.any(|fault| fault.affected.endpoint == event.endpoint && fault.affected.source == event.source)
    }

    /// The result of a build ahead can restart the deadline.
    pub(super) fn expect_build(&mut self, affected: Affected, commit: &str, now: Seconds) {
        let since = now + BUILD_DEADLINE_S;
        self.add_fault(affected, commit, since, since + BUILD_DEADLINE_S + CHECK_EVERY_S + NOTICE_S);
    }

    pub(super) fn record_success(&mut self, affected: Affected, id: &str, now: Seconds) {
        for fault in self.faults.iter_mut().filter(|fault| fault.affected == affected && fault.id == id) {
            fault.until.get_or_insert(now);
        }
        for fault in &mut self.faults {
            if fault.is_throttled && fault.affected.endpoint == affected.endpoint && !affected.is_build {
                fault.page_by = now + WAIT_MAX_S;
            }
        }
        self.successes.push((affected, now));
    }

    /// Whether all faults have ended, and a late page would have been sent.
    pub(super) fn is_settled(&self, now: Seconds) -> bool {
        self.faults.iter().all(|fault| fault.until.is_some_and(|until| now - until >= CHECK_EVERY_S))
    }

    /// Returns the first rule that the pager's present state breaks.
    pub(super) fn judge(&self, pager: &RecordingPager, pages_max: usize, now: Seconds) -> Result<(), String> {
        let is_about_outage =
            |incident: &&Incident| pager.failed_at.is_some() && incident.trigger["kind"] == "alert_endpoint_failing";
        let incidents = pager.incidents.iter().filter(|incident| !is_about_outage(incident));
        let pages = Vec::from_iter(incidents.map(|incident| self.read(incident)));
        if let Some(page) = pages.iter().find(|page| page.named.is_empty()) {
            return Err(format!("silence: no fault explains {}", page.incident.trigger));
        }
        if !pager.has_caught_up(now) {
            return Ok(());
        }
        for page in pages.iter().filter(|page| page.is_open()) {
            self.check_still_true(page, now)?;
        }
        let overdue = Vec::from_iter(self.faults.iter().filter(|fault| fault.until.is_none() && fault.page_by <= now));
        for fault in &overdue {
            let shown = Vec::from_iter(pages.iter().filter(|page| page.is_open() && page.names_source_of(fault)));
            if shown.is_empty() {
                let rule = if pager.failed_at >= Some(fault.since) { 4 } else { 1 };
                return Err(format!("rule {rule}: no open page names {fault:?}"));
            }
            self.check_not_worse(fault, &overdue, &shown)?;
        }
        if pages.len() > pages_max {
            return Err(format!("bound: {} pages instead of at most {pages_max}", pages.len()));
        }
        Ok(())
    }

    fn add_fault(&mut self, affected: Affected, id: &str, since: Seconds, page_by: Seconds) {
        self.faults.push(Fault {
            affected,
            id: id.into(),
            since,
            page_by,
            holds_lane: false,
            is_throttled: false,
            until: None,
        });
    }

    fn read<'a>(&'a self, incident: &'a Incident) -> ShownPage<'a> {
        let trigger = &incident.trigger;
        let opened_at: Timestamp = trigger["opened_at"].as_str().unwrap().parse().unwrap();
        let written_at = opened_at.duration_since(self.started_at).as_secs() / CHECK_EVERY_S * CHECK_EVERY_S;
        let lists = |field: &str, name: &str| {
            let mut names = trigger[field].as_array().unwrap().iter().map(|listed| listed.as_str().unwrap());
            names.any(|listed| listed.trim_start_matches("events of type ") == name)
        };
        let is_about_forge = trigger["kind"].as_str().unwrap().starts_with("forge_");
        let says_push_waits = trigger["details"].as_str().unwrap().contains("push is waiting");
        let names_source = |source: &str| if is_about_forge { says_push_waits } else { lists("members", source) };
        let is_named = |fault: &&Fault| {
            fault.existed_between(written_at, written_at)
                && fault.affected.is_build == (trigger["kind"] == "build_missing")
                && lists("subjects", &fault.affected.endpoint)
                && names_source(&fault.affected.source)
        };
        ShownPage { incident, written_at, named: self.faults.iter().filter(is_named).collect() }
    }

    fn check_still_true(&self, page: &ShownPage<'_>, now: Seconds) -> Result<(), String> {
        let keeps_it_open = |fault: &Fault| {
            let same = self.faults.iter().filter(|other| other.affected == fault.affected);
            let is_flapping = same.filter(|other| other.existed_between(0, page.written_at)).count() >= 3;
            let delay_s = if is_flapping { FLAPPING_S + NOTICE_S } else { NOTICE_S };
            page.count(&fault.affected) > 0 && fault.existed_between(now - delay_s, now)
        };
        if self.faults.iter().any(keeps_it_open) {
            return Ok(());
        }
        Err(format!("rule 2: all that this open page named has recovered: {}", page.incident.trigger["details"]))
    }

    /// `shown` are the open pages that name the fault's source.
    fn check_not_worse(&self, fault: &Fault, overdue: &[&Fault], shown: &[&ShownPage<'_>]) -> Result<(), String> {
        let affected = &fault.affected;
        let mut named = shown.iter().flat_map(|page| &page.named).map(|named| &named.affected);
        let is_ref_named = named.any(|named| named.source == affected.source && named.ref_name == affected.ref_name);
        if !is_ref_named && affected.ref_name != TOPIC {
            return Err(format!("rule 3: the open pages are about other refs than {fault:?}"));
        }
        let Some(latest) = shown.iter().rfind(|page| page.count(affected) > 0) else { return Ok(()) };
        let failures = overdue.iter().filter(|other| other.affected == *affected).count();
        if failures >= 10 * latest.count(affected) {
            return Err(format!("rule 3: no message says that {affected:?} has grown to {failures} failures"));
        }
        // After a full repair, a new failure is flapping instead.
        let is_unrepaired = latest.named.iter().any(|named| named.affected == *affected && named.until.is_none());
        let between = latest.written_at + 1..fault.since;
        if is_unrepaired && self.successes.iter().any(|(other, at)| other == affected && between.contains(at)) {
            return Err(format!("rule 3: no message says that successes were followed by {fault:?}"));
        }
        Ok(())
    }
}

impl Fault {
    fn existed_between(&self, from: Seconds, to: Seconds) -> bool {
        self.since <= to && self.until.is_none_or(|until| until > from.max(self.since))
    }
}

impl ShownPage<'_> {
    fn is_open(&self) -> bool {
        self.incident.resolved_at.is_none()
    }

    fn count(&self, affected: &Affected) -> usize {
        self.named.iter().filter(|named| named.affected == *affected).count()
    }

    /// A page about a repository also stands for its failure at another endpoint of the host.
    fn names_source_of(&self, fault: &Fault) -> bool {
        let Affected { source, is_build, .. } = &fault.affected;
        self.named.iter().any(|named| named.affected.source == *source && named.affected.is_build == *is_build)
    }
}
