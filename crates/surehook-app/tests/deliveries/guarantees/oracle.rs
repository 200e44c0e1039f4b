//! Judges one endpoint by the story, its receiver's log, its dead letters and the pager. The numbers are the manual's.

use std::collections::{BTreeMap, BTreeSet};

use super::Seconds;
use super::receiver::{LoggedRequest, NO_RESPONSE};
use super::story::{EndpointKind, StoryEvent};

const REJECTION_WAITS_S: &[Seconds] = &[5, 30, 120, 300];
const OWNED_REJECTION_WAITS_S: &[Seconds] = &[5, 25, 60, 300, 1_800, 3_600, 7_200, 14_400, 28_800, 36_000];
const TRANSIENT_WAIT_MAX_S: Seconds = 60;
const OWNED_TRANSIENT_WAIT_MAX_S: Seconds = 36_000;
const TRANSIENT_FAILURES_MAX: usize = 20;
/// Jitter can add a second to a short wait, and the clock advances by less than a second during a step.
const TOLERANCE_S: Seconds = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// Only a dead letter is overtaken, or, behind a 404, a push by a push to another ref.
    Ordered,
    /// A dead letter has had its whole schedule, in which the failures of an outage do not count.
    NoEarlyDeadLetter,
    /// The first delivery of a lane is tried within the documented wait.
    RetriedInTime,
    /// Every event is accepted, or is a dead letter with a page.
    AtLeastOnce,
    Idempotent,
    /// A withheld event is sent only on request.
    Withheld,
}

#[derive(Default)]
pub(super) struct Findings {
    /// The first example of each broken rule.
    pub(super) broken: BTreeMap<Rule, String>,
    /// How often the story has put a rule at risk.
    pub(super) seen: BTreeMap<&'static str, usize>,
}

pub(super) struct EndpointOracle {
    kind: EndpointKind,
    /// In the order in which they were queued.
    expected: Vec<ExpectedWebhook>,
    /// The time and path of each request that was accepted.
    successes: Vec<(Seconds, String)>,
    /// The time of each 409, which may have counted as a success.
    conflicts: Vec<Seconds>,
    pub(super) may_be_paused: bool,
}

struct ExpectedWebhook {
    number: u64,
    event: StoryEvent,
    requests: Vec<(Seconds, LoggedRequest)>,
    is_dead: bool,
}

impl EndpointOracle {
    pub(super) fn new(kind: EndpointKind) -> Self {
        Self { kind, expected: Vec::new(), successes: Vec::new(), conflicts: Vec::new(), may_be_paused: false }
    }

    pub(super) fn expect(&mut self, number: u64, event: StoryEvent) {
        self.expected.push(ExpectedWebhook { number, event, requests: Vec::new(), is_dead: false });
    }

    /// Call it when the worker has nothing left to do. `dead_ids` has the webhook ids of all dead letters.
    pub(super) fn judge_step(
        &mut self,
        now: Seconds,
        log: Vec<LoggedRequest>,
        dead_ids: &[String],
        findings: &mut Findings,
    ) {
        self.successes.extend(log.iter().filter(|sent| sent.status == 200).map(|sent| (now, sent.path.clone())));
        self.conflicts.extend(log.iter().filter(|sent| sent.status == 409).map(|_| now));
        self.may_be_paused |= log.iter().any(|sent| sent.status == 410);
        let mut remaining = log.into_iter();
        while let Some(request) = remaining.next() {
            findings.count("requests");
            let Some(index) = self.expected.iter().position(|webhook| webhook.number == request.number) else {
                findings.broken.insert(Rule::Withheld, format!("{:?} got event {}", self.kind, request.number));
                continue;
            };
            let is_last = remaining.as_slice().iter().all(|later| later.number != request.number);
            self.expected[index].is_dead = is_last && dead_ids.contains(&request.webhook_id);
            self.expected[index].requests.push((now, request));
            self.judge_request(index, now, findings);
        }
        let mut lanes = BTreeSet::new();
        for webhook in self.expected.iter().filter(|webhook| !webhook.has_ended()) {
            let is_head = lanes.insert(&webhook.event.aggregate);
            if is_head && !self.may_be_paused && !webhook.may_have_ended() && self.due_by(webhook) <= now {
                self.report(Rule::RetriedInTime, webhook, now, findings);
            }
        }
    }

    /// `events` are all of the story, by number.
    pub(super) fn judge_end(&self, now: Seconds, events: &[StoryEvent], has_page: bool, findings: &mut Findings) {
        for webhook in &self.expected {
            let ref_name = webhook.event.ref_name;
            let mut later = (0..).zip(events).filter(|(number, _)| *number > webhook.number);
            let is_outdated = ref_name.is_some() && later.any(|(_, event)| event.ref_name == ref_name);
            let needs_page = webhook.is_dead && !is_outdated && self.kind != EndpointKind::Owned;
            if !webhook.may_have_ended() || (needs_page && !has_page) {
                self.report(Rule::AtLeastOnce, webhook, now, findings);
            }
        }
    }

    /// Judges the latest request for a webhook. Even one that fails has arrived, and must be in order.
    fn judge_request(&self, index: usize, now: Seconds, findings: &mut Findings) {
        let webhook = &self.expected[index];
        let of_lane = self.expected[..index].iter().filter(|other| other.event.aggregate == webhook.event.aggregate);
        let overtaken = Vec::from_iter(of_lane.filter(|other| !other.may_have_ended()));
        if let Some(head) = overtaken.first() {
            findings.count("overtaking requests");
            let are_other_refs =
                overtaken.iter().all(|other| are_pushes_to_different_refs(&other.event, &webhook.event));
            if head.last_status() != Some(404) || !are_other_refs {
                self.report(Rule::Ordered, webhook, now, findings);
            }
        }
        if webhook.is_dead {
            findings.count("dead letters");
            if !self.has_had_its_schedule(webhook) {
                self.report(Rule::NoEarlyDeadLetter, webhook, now, findings);
            }
        }
        let (_, first) = &webhook.requests[0];
        if webhook.requests.iter().any(|(_, sent)| sent.webhook_id != first.webhook_id || sent.body != first.body) {
            self.report(Rule::Idempotent, webhook, now, findings);
        }
    }

    fn has_had_its_schedule(&self, webhook: &ExpectedWebhook) -> bool {
        let mut waits_s = self.rejection_waits_s().iter();
        let mut next_counts_at = 0;
        let mut transient_failures = 0;
        for (at, request) in &webhook.requests {
            if is_transient(request.status) && self.may_others_have_succeeded(webhook, *at) {
                transient_failures += 1;
            }
            if self.may_be_rejection(webhook, *at, request) && *at >= next_counts_at {
                let Some(wait_s) = waits_s.next() else { return true };
                // Jitter shortens a wait by up to a quarter.
                next_counts_at = at + wait_s * 3 / 4 - TOLERANCE_S;
            }
        }
        transient_failures >= TRANSIENT_FAILURES_MAX
    }

    /// The latest time for the next request of a lane's head.
    fn due_by(&self, webhook: &ExpectedWebhook) -> Seconds {
        let Some((at, request)) = webhook.requests.last() else { return 0 };
        let retries = webhook.requests.len() - 1;
        let is_owned = self.kind == EndpointKind::Owned;
        let transient_max_s = if is_owned { OWNED_TRANSIENT_WAIT_MAX_S } else { TRANSIENT_WAIT_MAX_S };
        let mut wait_s = 2_u64.saturating_pow(retries.try_into().unwrap()).min(transient_max_s);
        if self.may_be_rejection(webhook, *at, request) {
            let waits_s = self.rejection_waits_s();
            wait_s = wait_s.max(waits_s[retries.min(waits_s.len() - 1)]);
        }
        at + wait_s + TOLERANCE_S
    }

    /// The requests of one step are concurrent, so a 404 among successes can have either class.
    fn may_be_rejection(&self, webhook: &ExpectedWebhook, at: Seconds, request: &LoggedRequest) -> bool {
        if request.status != 404 {
            return request.status != 410 && !is_transient(request.status);
        }
        let has_url_worked = self.successes.iter().any(|(success_at, path)| *success_at < at && *path == request.path);
        !has_url_worked || self.may_others_have_succeeded(webhook, at)
    }

    /// Whether that can have happened between the webhook's request at this time and its previous one.
    fn may_others_have_succeeded(&self, webhook: &ExpectedWebhook, at: Seconds) -> bool {
        let previous_at = webhook.requests.iter().map(|(time, _)| *time).rfind(|time| *time < at).unwrap_or(at);
        let mut times = self.successes.iter().map(|(time, _)| time).chain(&self.conflicts);
        times.any(|time| (previous_at..=at).contains(time))
    }

    fn rejection_waits_s(&self) -> &'static [Seconds] {
        if self.kind == EndpointKind::Owned { OWNED_REJECTION_WAITS_S } else { REJECTION_WAITS_S }
    }

    fn report(&self, rule: Rule, webhook: &ExpectedWebhook, now: Seconds, findings: &mut Findings) {
        let ExpectedWebhook { number, event, requests, .. } = webhook;
        let responses = Vec::from_iter(requests.iter().map(|(at, sent)| format!("{} at {at} s", sent.status)));
        let example = format!("at {now} s, {:?}, event {number}, {event:?}: {}", self.kind, responses.join(", "));
        findings.broken.entry(rule).or_insert(example);
    }
}

impl ExpectedWebhook {
    fn last_status(&self) -> Option<u16> {
        self.requests.last().map(|(_, request)| request.status)
    }

    fn has_ended(&self) -> bool {
        self.is_dead || self.requests.iter().any(|(_, request)| request.status == 200)
    }

    /// A 409 can count as delivered.
    fn may_have_ended(&self) -> bool {
        self.has_ended() || self.last_status() == Some(409)
    }
}

impl Findings {
    fn count(&mut self, name: &'static str) {
        *self.seen.entry(name).or_default() += 1;
    }
}

fn is_transient(status: u16) -> bool {
    matches!(status, NO_RESPONSE | 408 | 429 | 502..=504 | 520..=524 | 530)
}

/// Tags count as one ref.
fn are_pushes_to_different_refs(one: &StoryEvent, other: &StoryEvent) -> bool {
    let (Some(one), Some(other)) = (one.ref_name, other.ref_name) else { return false };
    one != other && !(one.starts_with("refs/tags/") && other.starts_with("refs/tags/"))
}
