//! Takes the place of the deadline check and its database, for an endpoint that expects usual builds and only alerts.
//! Core's model makes every decision.

use std::collections::{BTreeMap, HashSet};

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::excuses::Excuses;
use surehook_core::model::builds::precedent::{BuildCause, Precedents};
use surehook_core::model::builds::verdict::{BuildStart, OverdueBuild, Precedent, Verdict};
use surehook_core::model::builds::{Expectation, ExpectationState, Reports};

use crate::history::{Event, Line};

const WITHIN_S: i32 = 300;
const WITHIN: SignedDuration = SignedDuration::from_secs(WITHIN_S as i64);

/// What a missing build teaches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Learning {
    Nothing,
    Unattended,
    /// An operator also dismisses each false alert with `--remember`.
    Remembering,
}

/// The mistakes in one replay of all repositories.
#[derive(Default)]
pub(crate) struct Mistakes {
    /// By cause.
    pub(crate) false_alerts: BTreeMap<String, usize>,
    pub(crate) silent_losses: usize,
}

/// The replay of one repository.
struct Replay<'a> {
    learning: Learning,
    lost: &'a HashSet<u32>,
    mistakes: &'a mut Mistakes,
    precedents: Precedents,
    excuses: Excuses,
}

/// `lost` has the numbers of the lines whose builds are withheld.
pub(crate) fn run(repositories: &[Vec<Event>], learning: Learning, lost: &HashSet<u32>) -> Mistakes {
    let mut mistakes = Mistakes::default();
    for events in repositories {
        let precedents = Precedents::default();
        Replay { learning, lost, mistakes: &mut mistakes, precedents, excuses: Excuses::default() }.play(events);
    }
    mistakes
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
                let reports = self.reports(event, &events[index + 1..arrived]);
                self.apply_deadline(event, &reports, due_at);
            }
        }
    }

    fn learn_from_builds(&mut self, event: &Event) {
        let Event { update, lines, .. } = event;
        if self.precedents.are_incomplete_for(update) {
            for line in lines {
                if self.is_built(line) {
                    self.precedents.learn(&line.reports(), &[BuildCause::of_update(update, WITHIN_S)]);
                }
            }
        }

        if !self.excuses.0.is_empty() && self.reports(event, &[]).coverage(&update.target).own.is_some() {
            self.excuses.record_build(&event.keys(None).head, update.target.pushed_at);
        }
    }

    fn apply_deadline(&mut self, event: &Event, reports: &Reports, now: Timestamp) {
        let push = &event.update.target;
        let coverage = reports.coverage(push);
        let expected =
            Expectation { state: ExpectationState::Expected, started_at: None, counted_from: push.pushed_at };
        let next = expected.advance(coverage, (WITHIN_S, None), now);
        if !expected.becomes_missing(next) {
            self.mistakes.silent_losses += self.uncovered_losses(event, reports);
            return;
        }

        let keys = event.keys(reports.built_inner_head(push));
        if let Some(built) = &keys.built_earlier {
            self.excuses.record_build(built, push.pushed_at);
        }

        let overdue = OverdueBuild {
            start: BuildStart::of(next, coverage),
            skip: event.update.skip,
            precedent: Precedent::of(&self.precedents, &event.update.precedent_class(), &self.excuses, &keys.head),
            is_only_sender: false,
            has_doubtful_build: reports.has_doubtful_build(push),
            rescue: None,
            age: WITHIN,
            within_s: WITHIN_S,
        };
        let losses = self.uncovered_losses(event, reports);
        if !matches!(overdue.decide(), Verdict::Miss(_)) {
            self.mistakes.silent_losses += losses;
            return;
        }

        if self.learning != Learning::Nothing {
            self.excuses.record_miss(&keys.head, push.pushed_at);
        }
        if losses == 0 {
            let cause = event.head().why_not.as_deref().unwrap_or("other");
            *self.mistakes.false_alerts.entry(cause.to_owned()).or_default() += 1;
            if self.learning == Learning::Remembering {
                self.excuses.remember(&keys.head, now);
            }
        }
    }

    /// The facts about an event, after the `later` ones have arrived.
    fn reports(&self, event: &Event, later: &[Event]) -> Reports {
        let target = &event.update.target;
        let mut reports = Reports::default();
        reports.has_own_webhook = true;
        reports.precedents = Some(self.precedents.clone());
        reports.own.insert(target.event_id, event.update.clone());
        self.add_statuses(event, &mut reports);

        for other in later.iter().filter(|other| other.update.target.ref_name == target.ref_name) {
            if other.lines.iter().any(|line| self.is_built(line)) {
                reports.later.insert(other.update.target.order(), other.update.clone());
                self.add_statuses(other, &mut reports);
            }
        }
        reports
    }

    fn add_statuses(&self, event: &Event, reports: &mut Reports) {
        for line in event.lines.iter().filter(|line| self.is_built(line)) {
            reports.statuses.insert(line.sha(), line.reports());
        }
    }

    /// The event's lost builds that no build of a later push to the ref has followed in time. The history alone decides.
    fn uncovered_losses(&self, event: &Event, reports: &Reports) -> usize {
        if !reports.later.is_empty() {
            return 0;
        }
        let unbuilt = event.lines.iter().rev().take_while(|line| !self.is_built(line));
        unbuilt.filter(|line| line.starts_build).count()
    }

    fn is_built(&self, line: &Line) -> bool {
        line.starts_build && !self.lost.contains(&line.number)
    }
}
