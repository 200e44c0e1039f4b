//! Takes the place of the deadline check, the survey and their database, for an endpoint that expects usual builds of
//! any context and only alerts. Core's model makes every decision.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::actions::ActionsOutlook;
use surehook_core::model::builds::keys::UpdateKeys;
use surehook_core::model::builds::precedent::{BuildCause, Precedents};
use surehook_core::model::builds::{
    ANY_CONTEXT, BuildFacts, BuildPolicy, ExpectedBuilds, Judgment, LabeledFacts, Lesson, NeededFact,
    PUSHED_TOGETHER_WITHIN, Queue, RequestedFacts, Rule, StoredBuild, UsualBuilds, UsualFacts, judge, step,
};
use surehook_outbox::model::send_mode::SendMode;

use crate::faults::Fault;
use crate::history::{Event, ci_file};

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
    learning: Learning,
    fault: &'a Fault,
    /// The events that polls have found so far.
    arrived: &'a [Event],
    mistakes: Mistakes,
    learned: Precedents,
    /// It has those of `learned` that the endpoint counts.
    usual: UsualBuilds,
    /// The refs whose last build is falsely missing.
    paged_refs: BTreeSet<String>,
}

pub(crate) fn run(events: &[Event], learning: Learning, fault: &Fault) -> Mistakes {
    let mut replay = Replay {
        learning,
        fault,
        arrived: &[],
        mistakes: Mistakes::default(),
        learned: Precedents::default(),
        usual: UsualBuilds::default(),
        paged_refs: BTreeSet::new(),
    };
    replay.play(events);
    replay.mistakes
}

impl<'a> Replay<'a> {
    fn play(&mut self, events: &'a [Event]) {
        for (index, event) in events.iter().enumerate() {
            let due_at = event.update.target.pushed_at + WITHIN;
            while let Some(next) = events.get(self.arrived.len()).filter(|next| next.update.target.pushed_at <= due_at)
            {
                self.arrived = &events[..=self.arrived.len()];
                self.learn_from_builds(next);
            }

            if event.head().is_measured() {
                self.apply_deadline(event, &self.arrived[index + 1..], due_at);
            }
        }
    }

    fn learn_from_builds(&mut self, event: &Event) {
        let Event { update, lines, .. } = event;
        let usual_ci = self.usual.record.usual_ci().clone();
        let is_incomplete = self.usual.precedents.are_incomplete_for(update);
        for line in lines {
            let statuses = self.fault.reports(line);
            self.usual.record.note_contexts(&statuses);
            if is_incomplete {
                self.learned.learn(&statuses, &[BuildCause::of_update(update, WITHIN_S)]);
            }
        }

        let keys = event.keys(None).head;
        let labeled = self.labeled(event, &[]);
        let build = StoredBuild::new(&update.target, update.target.pushed_at);
        let decision = step(&labeled, build, &RequestedFacts::default()).expect("no deadline has passed");
        for lesson in decision.lessons {
            lesson.teach(&mut self.usual.excuses, &keys, update.target.pushed_at);
        }
        self.add_to_record(event, &labeled, &keys);

        if is_incomplete || usual_ci != *self.usual.record.usual_ci() {
            self.usual.precedents =
                self.usual.record.usual_ci().own_precedents(self.learned.clone().matching(ANY_CONTEXT));
        }
    }

    fn add_to_record(&mut self, event: &Event, labeled: &LabeledFacts, keys: &UpdateKeys) {
        let update = &event.update;
        if update.retires_workflow() {
            for path in &update.deleted_ci_files {
                self.usual.record.retire_file(&ci_file(path), update.target.pushed_at);
            }
        }

        let head = event.head();
        if self.fault.lost.is_empty() && self.fault.stopped.is_none() && head.is_measured() && head.needs_build() {
            self.judge_build(event, keys);
        }

        let was_warned = !self.usual.record.stopped().is_empty();
        if let Some(recorded) = labeled.recorded_update(&update.target, keys) {
            self.usual.record.add(&update.class, [recorded]);
        }

        let stopped = self.usual.record.stopped();
        match &self.fault.stopped {
            Some((name, from)) if event.head().push >= *from => {
                self.mistakes.is_stop_reported |= stopped.iter().any(|workflow| workflow.name == *name);
            }
            _ if !was_warned && !stopped.is_empty() => {
                *self.mistakes.false_alerts.entry("workflow_stopped".into()).or_default() += 1;
                self.mistakes.false_pages += 1;
                if self.learning == Learning::Remembering {
                    self.usual.record.retire(update.target.pushed_at);
                }
            }
            _ => {}
        }
    }

    fn judge_build(&mut self, event: &Event, keys: &UpdateKeys) {
        let labeled = self.labeled(event, &[]);
        let due = labeled.usually_due(&event.update, keys, &self.usual.record);
        self.mistakes.fully_built += 1;
        if !matches!(judge(&labeled, &event.update, &due, event.head().built_at()), Judgment::Passed) {
            self.mistakes.held_back += 1;
        }
    }

    /// `later` are the events that have arrived since.
    fn apply_deadline(&mut self, event: &Event, later: &[Event], now: Timestamp) {
        let push = &event.update.target;
        let losses = self.uncovered_losses(event, later);

        let (rule, lessons) = self.decide(event, later, now);
        let mut missed_keys = None;
        for lesson in &lessons {
            // The update's own build has taught its lesson when it arrived.
            let Some(keys) = lesson.keys() else { continue };
            if lesson.missed().is_some() {
                missed_keys = Some(keys);
            }
            if self.learning != Learning::Nothing {
                lesson.teach(&mut self.usual.excuses, keys, push.pushed_at);
            }
        }

        if rule != Rule::NoStatus {
            self.mistakes.silent_losses += losses;
            if rule == Rule::Result {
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
        if let Some(keys) = missed_keys.filter(|_| self.learning == Learning::Remembering) {
            self.usual.excuses.remember(keys, now);
            self.paged_refs.remove(&push.ref_name);
        }
    }

    /// Gives the rules each fact that they ask for.
    fn decide(&self, event: &Event, later: &[Event], now: Timestamp) -> (Rule, Vec<Lesson>) {
        let push = &event.update.target;
        let labeled = self.labeled(event, later);
        let queue = self.queue(event, now);

        let mut requested = RequestedFacts::default();
        loop {
            match step(&labeled, StoredBuild::new(push, now), &requested) {
                Ok(decision) => return (decision.rule, decision.lessons),
                Err(NeededFact::Queue) => requested.queue = Some(&queue),
                Err(NeededFact::Usual) => {
                    requested.usual = Some(UsualFacts {
                        // The histories took their builds from the triggers, so they stand for other CI servers.
                        actions: ActionsOutlook::OtherCi,
                        learned: Cow::Borrowed(&self.usual),
                        keys: event.keys(labeled.built_inner_head(push)),
                        is_survey_pending: false,
                        is_partly_unreadable: false,
                    });
                }
                Err(NeededFact::Rescue { .. }) => unreachable!("the endpoint sends no webhooks"),
            }
        }
    }

    /// The facts about an event, after the `later` ones have arrived.
    fn labeled(&self, event: &Event, later: &[Event]) -> LabeledFacts {
        let target = &event.update.target;
        let mut facts = BuildFacts::default();
        facts.own.insert(target.event_id, event.update.clone());
        self.add_statuses(event, &mut facts);

        for other in later.iter().filter(|other| other.update.target.ref_name == target.ref_name) {
            facts.later.insert(other.update.target.order(), other.update.clone());
            self.add_statuses(other, &mut facts);
        }

        let policy = BuildPolicy {
            expect_within_s: Some(WITHIN_S),
            expect_builds: ExpectedBuilds::Usual,
            send: SendMode::Never,
            ..BuildPolicy::default()
        };
        facts.label(policy, &self.usual)
    }

    /// Adds the statuses of an event, and the other events that have its commit.
    fn add_statuses(&self, event: &Event, facts: &mut BuildFacts) {
        let target = &event.update.target;
        for line in &event.lines {
            facts.statuses.insert(line.sha(), self.fault.reports(line));
        }

        let sharing =
            Vec::from_iter(self.around(event).filter(|other| other.update.target.commit_sha == target.commit_sha));
        if sharing.len() > 1 {
            let mut reports = Vec::from_iter(sharing.iter().flat_map(|other| self.fault.reports(other.head())));
            reports.sort_by_key(|report| report.status.status_id);
            facts.statuses.insert(target.commit_sha.clone(), reports);
            facts.sightings.insert(target.commit_sha.clone(), sharing.iter().map(|other| other.sighting()).collect());
            facts.shared.insert(target.event_id, sharing.iter().map(|other| other.shared_push()).collect());
        }
    }

    fn queue(&self, event: &Event, now: Timestamp) -> Queue {
        let entries = self.around(event).map(|other| other.queue_entry(self.fault.is_built(other.head())));
        Queue { entries: entries.collect(), as_of: now }
    }

    /// The events that have arrived since shortly before this one.
    fn around(&self, event: &Event) -> impl Iterator<Item = &'a Event> {
        let from = event.update.target.pushed_at - PUSHED_TOGETHER_WITHIN;
        let start = self.arrived.partition_point(|other| other.update.target.pushed_at < from);
        self.arrived[start..].iter()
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
