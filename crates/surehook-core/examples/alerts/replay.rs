//! Takes the place of the deadline check, the survey and their database, for an endpoint that expects usual builds of
//! any context and only alerts. Core's model makes every decision.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::excuses::Excuses;
use surehook_core::model::builds::keys::UpdateKeys;
use surehook_core::model::builds::precedent::{BuildCause, Precedents};
use surehook_core::model::builds::record::BuildRecord;
use surehook_core::model::builds::verdict::{BuildStart, OverdueBuild, Precedent, Verdict};
use surehook_core::model::builds::{ANY_CONTEXT, Expectation, ExpectationState, Reports};
use uuid::Uuid;

use crate::faults::Fault;
use crate::history::Event;

const WITHIN_S: i32 = 300;
const WITHIN: SignedDuration = SignedDuration::from_secs(WITHIN_S as i64);

/// What a missing build teaches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Learning {
    Nothing,
    Unattended,
    /// An operator also dismisses each false alert with `--remember`, and takes no bot for a CI server.
    Remembering,
}

/// The mistakes in one replay of one repository, and what it has noticed.
#[derive(Default)]
pub(crate) struct Mistakes {
    /// By cause. They include the warnings about workflows.
    pub(crate) false_alerts: BTreeMap<String, usize>,
    /// The false alerts that an open one of the same ref does not precede.
    pub(crate) false_pages: usize,
    pub(crate) silent_losses: usize,
    pub(crate) reported_losses: usize,
    /// A warning has named the workflow that the fault stops.
    pub(crate) is_stop_reported: bool,
}

/// The replay of one repository.
struct Replay<'a> {
    learning: Learning,
    fault: &'a Fault,
    mistakes: Mistakes,
    learned: Precedents,
    /// Those of `learned` that the endpoint counts.
    precedents: Precedents,
    excuses: Excuses,
    record: BuildRecord,
    /// The refs whose last build is falsely missing.
    paged_refs: BTreeSet<String>,
}

pub(crate) fn run(events: &[Event], learning: Learning, fault: &Fault) -> Mistakes {
    let mut replay = Replay {
        learning,
        fault,
        mistakes: Mistakes::default(),
        learned: Precedents::default(),
        precedents: Precedents::default(),
        excuses: Excuses::default(),
        record: BuildRecord::default(),
        paged_refs: BTreeSet::new(),
    };
    replay.play(events);
    replay.mistakes
}

impl Replay<'_> {
    fn play(&mut self, events: &[Event]) {
        let mut arrived = 0;
        for (index, event) in events.iter().enumerate() {
            let due_at = event.update.target.pushed_at + WITHIN;
            while let Some(next) = events.get(arrived).filter(|next| next.update.target.pushed_at <= due_at) {
                self.learn_from_builds(next);
                arrived += 1;
            }

            if event.head().is_measured() {
                self.apply_deadline(event, &events[index + 1..arrived], due_at);
            }
        }
    }

    fn learn_from_builds(&mut self, event: &Event) {
        let Event { update, lines, .. } = event;
        let usual_ci = self.record.usual_ci().clone();
        let is_incomplete = self.precedents.are_incomplete_for(update);
        for line in lines {
            let statuses = self.fault.reports(line);
            self.record.note_contexts(&statuses);
            if is_incomplete {
                self.learned.learn(&statuses, &[BuildCause::of_update(update, WITHIN_S)]);
            }
        }

        let keys = event.keys(None).head;
        let reports = self.reports(event, &[]);
        if reports.coverage(&update.target).own.is_some() {
            self.excuses.record_build(&keys, update.target.pushed_at);
        }
        self.add_to_record(event, &reports, &keys);

        if is_incomplete || usual_ci != *self.record.usual_ci() {
            self.precedents = self.record.usual_ci().own_precedents(self.learned.clone().matching(ANY_CONTEXT));
        }
    }

    fn add_to_record(&mut self, event: &Event, reports: &Reports, keys: &UpdateKeys) {
        let update = &event.update;
        if update.retires_workflow() {
            self.record.retire(update.target.pushed_at);
        }

        let was_warned = !self.record.stopped().is_empty();
        if let Some(recorded) = reports.recorded_update(&update.target, keys) {
            self.record.add(&update.class, [recorded]);
        }

        let stopped = self.record.stopped();
        match &self.fault.stopped {
            Some((name, from)) if event.head().push >= *from => {
                self.mistakes.is_stop_reported |= stopped.iter().any(|workflow| workflow.name == *name);
            }
            _ if !was_warned && !stopped.is_empty() => {
                *self.mistakes.false_alerts.entry("workflow_stopped".into()).or_default() += 1;
                self.mistakes.false_pages += 1;
                if self.learning == Learning::Remembering {
                    self.record.retire(update.target.pushed_at);
                }
            }
            _ => {}
        }
    }

    /// `later` are the events that have arrived since.
    fn apply_deadline(&mut self, event: &Event, later: &[Event], now: Timestamp) {
        let push = &event.update.target;
        let reports = self.reports(event, later);
        let losses = self.uncovered_losses(event, later);

        let Some(keys) = self.missed_keys(event, &reports, now) else {
            self.mistakes.silent_losses += losses;
            if reports.coverage(push).has_result() {
                self.paged_refs.remove(&push.ref_name);
            }
            return;
        };

        if self.learning != Learning::Nothing {
            self.excuses.record_miss(&keys, push.pushed_at);
        }
        self.mistakes.reported_losses += losses;
        if losses > 0 {
            return;
        }

        *self.mistakes.false_alerts.entry(event.head().why_unbuilt().to_owned()).or_default() += 1;
        if self.paged_refs.insert(push.ref_name.clone()) {
            self.mistakes.false_pages += 1;
        }
        if self.learning == Learning::Remembering {
            self.excuses.remember(&keys, now);
            self.paged_refs.remove(&push.ref_name);
        }
    }

    /// The keys of the event, if its build becomes missing.
    fn missed_keys(&mut self, event: &Event, reports: &Reports, now: Timestamp) -> Option<UpdateKeys> {
        let update = &event.update;
        let push = &update.target;
        let coverage = reports.coverage(push);
        let expected =
            Expectation { state: ExpectationState::Expected, started_at: None, counted_from: push.pushed_at };
        let next = expected.advance(coverage, (WITHIN_S, None), now);
        if !expected.becomes_missing(next) {
            return None;
        }

        let keys = event.keys(reports.built_inner_head(push));
        if let Some(built) = &keys.built_earlier {
            self.excuses.record_build(built, push.pushed_at);
        }

        let is_commit_built = reports.is_commit_built(push);
        let overdue = OverdueBuild {
            start: BuildStart::of(next, coverage),
            skip: update.skip,
            precedent: Precedent::of_update(&self.precedents, update, is_commit_built, &self.excuses, &keys.head),
            is_only_sender: false,
            has_doubtful_build: reports.has_doubtful_build(push),
            rescue: None,
            age: WITHIN,
            within_s: WITHIN_S,
        };
        matches!(overdue.decide(), Verdict::Miss(_)).then_some(keys.head)
    }

    /// The facts about an event, after the `later` ones have arrived.
    fn reports(&self, event: &Event, later: &[Event]) -> Reports {
        let target = &event.update.target;
        let mut reports = Reports::default();
        reports.has_own_webhook = true;
        reports.precedents = Some(self.precedents.clone());
        reports.usual_ci = self.record.usual_ci().clone();
        reports.own.insert(target.event_id, event.update.clone());
        self.add_statuses(event, &mut reports);

        for other in later.iter().filter(|other| other.update.target.ref_name == target.ref_name) {
            reports.later.insert(other.update.target.order(), other.update.clone());
            self.add_statuses(other, &mut reports);
        }
        reports.for_endpoint(Uuid::nil(), ANY_CONTEXT)
    }

    fn add_statuses(&self, event: &Event, reports: &mut Reports) {
        for line in &event.lines {
            reports.statuses.insert(line.sha(), self.fault.reports(line));
        }
    }

    /// The event's lost builds that no build of a later push to the ref has followed in time. The history alone decides.
    fn uncovered_losses(&self, event: &Event, later: &[Event]) -> usize {
        let of_ref = later.iter().filter(|other| other.update.target.ref_name == event.update.target.ref_name);
        if of_ref.flat_map(|other| &other.lines).any(|line| self.fault.is_built(line)) {
            return 0;
        }
        let unbuilt = event.lines.iter().rev().take_while(|line| !self.fault.is_built(line));
        unbuilt.filter(|line| line.needs_build()).count()
    }
}
