//! Replays one repository for an endpoint that only alerts, and counts its false alerts and silent losses.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use surehook_core::model::builds::{
    BuildPolicy, DEFAULT_WITHIN_S, ExpectedBuilds, Judgment, Lesson, Rule, StoredBuild, judge,
};
use surehook_outbox::model::send_mode::SendMode;

use crate::endpoint::{Endpoint, Survey, WITHIN};
use crate::faults::Fault;
use crate::history::Event;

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
    /// Without a fault, the updates that got every run which they start.
    pub(crate) fully_built: usize,
    /// Those of them that have not passed with their last status.
    pub(crate) held_back: usize,
    pub(crate) silent_losses: usize,
    pub(crate) reported_losses: usize,
    /// A warning has named the workflow that the fault stops.
    pub(crate) is_stop_reported: bool,
}

/// The replay of one repository.
struct Replay<'a> {
    endpoint: Endpoint<'a>,
    learning: Learning,
    mistakes: Mistakes,
    /// The refs whose last build is falsely missing.
    paged_refs: BTreeSet<String>,
}

pub(crate) fn run(events: &[Event], learning: Learning, fault: &Fault) -> Mistakes {
    let policy = BuildPolicy {
        expect_within_s: Some(DEFAULT_WITHIN_S),
        expect_builds: ExpectedBuilds::Usual,
        send: SendMode::Never,
        ..BuildPolicy::default()
    };
    let endpoint = Endpoint::new(policy, fault);
    let mut replay = Replay { endpoint, learning, mistakes: Mistakes::default(), paged_refs: BTreeSet::new() };
    replay.play(events);
    replay.mistakes
}

impl<'a> Replay<'a> {
    fn play(&mut self, events: &'a [Event]) {
        let mut arrived_count = 0;
        for (index, event) in events.iter().enumerate() {
            let due_at = event.update.target.pushed_at + WITHIN;
            while let Some(next) = events.get(arrived_count).filter(|next| next.update.target.pushed_at <= due_at) {
                arrived_count += 1;
                self.endpoint.arrived = &events[..arrived_count];
                self.survey(next);
            }

            if event.head().is_measured() {
                self.apply_deadline(event, &events[index + 1..arrived_count], due_at);
            }
        }
    }

    fn survey(&mut self, event: &Event) {
        let fault = self.endpoint.fault;
        let head = event.head();
        let survey = self.endpoint.start_survey(event);
        if fault.lost.is_empty() && fault.stopped.is_none() && head.is_measured() && head.needs_build() {
            self.judge_build(event, &survey);
        }

        let was_warned = !self.endpoint.usual.record.stopped().is_empty();
        self.endpoint.end_survey(&survey);

        let record = &mut self.endpoint.usual.record;
        match &fault.stopped {
            Some((name, from)) if head.push >= *from => {
                self.mistakes.is_stop_reported |= record.stopped().iter().any(|workflow| workflow.name == *name);
            }
            _ if !was_warned && !record.stopped().is_empty() => {
                *self.mistakes.false_alerts.entry("workflow_stopped".into()).or_default() += 1;
                self.mistakes.false_pages += 1;
                if self.learning == Learning::Remembering {
                    record.retire(event.update.target.pushed_at);
                }
            }
            _ => {}
        }
    }

    fn judge_build(&mut self, event: &Event, survey: &Survey<'_>) {
        let labeled = self.endpoint.labeled(event, &[]);
        let due = self.endpoint.due(survey);
        self.mistakes.fully_built += 1;
        if !matches!(judge(&labeled, &event.update, &due, event.head().built_at()), Judgment::Passed) {
            self.mistakes.held_back += 1;
        }
    }

    /// `later` are the events that have arrived since.
    fn apply_deadline(&mut self, event: &Event, later: &[Event], now: Timestamp) {
        let push = &event.update.target;
        let losses = self.uncovered_losses(event, later);

        let checked = self.endpoint.check(event, later, StoredBuild::new(push, now));
        if self.learning != Learning::Nothing {
            self.endpoint.learn(event, &checked.lessons);
        }

        if checked.rule != Rule::NoStatus {
            self.mistakes.silent_losses += losses;
            if checked.rule == Rule::Result {
                self.paged_refs.remove(&push.ref_name);
            }
            return;
        }

        self.mistakes.reported_losses += losses;
        if losses > 0 {
            return;
        }

        *self.mistakes.false_alerts.entry(event.head().why_unbuilt().to_owned()).or_default() += 1;
        if self.paged_refs.insert(push.ref_name.clone()) {
            self.mistakes.false_pages += 1;
        }
        if self.learning == Learning::Remembering
            && let Some(missed) = checked.lessons.iter().find_map(Lesson::missed)
        {
            self.endpoint.usual.excuses.remember(&missed.keys, now);
            self.paged_refs.remove(&push.ref_name);
        }
    }

    /// The event's lost builds that no build of a later push to the ref has followed in time. The history alone decides.
    fn uncovered_losses(&self, event: &Event, later: &[Event]) -> usize {
        let fault = self.endpoint.fault;
        let of_ref = later.iter().filter(|other| other.update.target.ref_name == event.update.target.ref_name);
        if of_ref.flat_map(|other| &other.lines).any(|line| fault.is_built(line)) {
            return 0;
        }
        let unbuilt = event.lines.iter().rev().take_while(|line| !fault.is_built(line));
        unbuilt.filter(|line| line.needs_build()).count()
    }
}
