//! Takes the place of the survey, the deadline check and their database, for one endpoint and one repository. Core's
//! model makes every decision.

use std::borrow::Cow;

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::actions::ActionsOutlook;
use surehook_core::model::builds::keys::UpdateKeys;
use surehook_core::model::builds::precedent::{BuildCause, Precedents};
use surehook_core::model::builds::{
    ANY_CONTEXT, BuildFacts, BuildPolicy, DEFAULT_WITHIN_S, Due, Ending, Expectation, ExpectationState, LabeledFacts,
    Lesson, NeededFact, PUSHED_TOGETHER_WITHIN, Queue, RequestedFacts, Rule, StoredBuild, UsualBuilds, UsualFacts,
    step,
};

use crate::faults::Fault;
use crate::history::{Event, ci_file};

/// The deadline for a first status.
pub(crate) const WITHIN: SignedDuration = SignedDuration::from_secs(DEFAULT_WITHIN_S as i64);

/// An endpoint that expects usual builds of any context, and what it has learned.
#[derive(Clone)]
pub(crate) struct Endpoint<'a> {
    pub(crate) policy: BuildPolicy,
    pub(crate) fault: &'a Fault,
    /// The events that polls have found so far.
    pub(crate) arrived: &'a [Event],
    /// It has those of `learned` that the endpoint counts.
    pub(crate) usual: UsualBuilds,
    learned: Precedents,
}

/// The survey of an event that is not in the record yet.
pub(crate) struct Survey<'e> {
    event: &'e Event,
    labeled: LabeledFacts,
    keys: UpdateKeys,
    /// The state of its build, before any deadline.
    pub(crate) expectation: Expectation,
    may_change_precedents: bool,
}

/// What one deadline check has decided about a build.
pub(crate) struct Checked {
    pub(crate) rule: Rule,
    pub(crate) next: Expectation,
    /// Why it is dismissed.
    pub(crate) ending: Option<Ending>,
    pub(crate) lessons: Vec<Lesson>,
}

impl<'a> Endpoint<'a> {
    pub(crate) fn new(policy: BuildPolicy, fault: &'a Fault) -> Self {
        Self { policy, fault, arrived: &[], usual: UsualBuilds::default(), learned: Precedents::default() }
    }

    /// Learns from the statuses of an event that has just arrived, and from the files that it deletes.
    pub(crate) fn start_survey<'e>(&mut self, event: &'e Event) -> Survey<'e> {
        let Event { update, lines, .. } = event;
        let is_incomplete = self.usual.precedents.are_incomplete_for(update);
        let usual_ci = self.usual.record.usual_ci().clone();
        for line in lines {
            let statuses = self.fault.reports(line);
            self.usual.record.note_contexts(&statuses);
            if is_incomplete {
                self.learned.learn(&statuses, &[BuildCause::of_update(update, DEFAULT_WITHIN_S)]);
            }
        }
        let may_change_precedents = is_incomplete || usual_ci != *self.usual.record.usual_ci();

        let keys = event.keys(None).head;
        let labeled = self.labeled(event, &[]);
        let build = StoredBuild::new(&update.target, update.target.pushed_at);
        let decision = step(&labeled, build, &RequestedFacts::default()).expect("no deadline has passed");
        let expectation = decision.next;
        for lesson in decision.lessons {
            lesson.teach(&mut self.usual.excuses, &keys, update.target.pushed_at);
        }

        if update.retires_workflow() {
            for path in &update.deleted_ci_files {
                self.usual.record.retire_file(&ci_file(path), update.target.pushed_at);
            }
        }
        Survey { event, labeled, keys, expectation, may_change_precedents }
    }

    /// What the earlier updates make due for the survey's own.
    pub(crate) fn due(&self, survey: &Survey<'_>) -> Due {
        survey.labeled.usually_due(&survey.event.update, &survey.keys, &self.usual.record)
    }

    /// Adds the event to the record.
    pub(crate) fn end_survey(&mut self, survey: &Survey<'_>) {
        let update = &survey.event.update;
        let usual_ci = self.usual.record.usual_ci().clone();
        if let Some(recorded) = survey.labeled.recorded_update(&update.target, &survey.keys) {
            self.usual.record.add(&update.class, [recorded]);
        }

        if survey.may_change_precedents || usual_ci != *self.usual.record.usual_ci() {
            self.usual.precedents =
                self.usual.record.usual_ci().own_precedents(self.learned.clone().matching(ANY_CONTEXT));
        }
    }

    /// Gives the rules each fact that they ask for. `later` are the events that have arrived since.
    pub(crate) fn check(&self, event: &Event, later: &[Event], build: StoredBuild<'_>) -> Checked {
        let labeled = self.labeled(event, later);
        let queue = self.queue(event, build.now);

        let mut requested = RequestedFacts::default();
        let decision = loop {
            match step(&labeled, build, &requested) {
                Ok(decision) => break decision,
                Err(NeededFact::Queue) => requested.queue = Some(&queue),
                Err(NeededFact::Usual) => {
                    requested.usual = Some(UsualFacts {
                        // The histories took their builds from the triggers, so they stand for other CI servers.
                        actions: ActionsOutlook::OtherCi,
                        learned: Cow::Borrowed(&self.usual),
                        keys: event.keys(labeled.built_inner_head(build.push)),
                        is_survey_pending: false,
                        is_partly_unreadable: false,
                    });
                }
                Err(NeededFact::Rescue { .. }) => unreachable!("the endpoint rescues no builds"),
            }
        };

        let is_dismissed = decision.next.state == ExpectationState::Dismissed;
        let ending = if is_dismissed { decision.coverage.ending } else { None };
        Checked { rule: decision.rule, next: decision.next, ending, lessons: decision.lessons }
    }

    /// Learns from the check of an event's build.
    pub(crate) fn learn(&mut self, event: &Event, lessons: &[Lesson]) {
        for lesson in lessons {
            // The update's own build has taught its lesson when it arrived.
            let Some(keys) = lesson.keys() else { continue };
            lesson.teach(&mut self.usual.excuses, keys, event.update.target.pushed_at);
        }
    }

    /// The facts about an event, after the `later` ones have arrived.
    pub(crate) fn labeled(&self, event: &Event, later: &[Event]) -> LabeledFacts {
        let target = &event.update.target;
        let mut facts = BuildFacts::default();
        facts.own.insert(target.event_id, event.update.clone());
        self.add_statuses(event, &mut facts);

        for other in later.iter().filter(|other| other.update.target.ref_name == target.ref_name) {
            facts.later.insert(other.update.target.order(), other.update.clone());
            self.add_statuses(other, &mut facts);
        }
        facts.label(self.policy.clone(), &self.usual)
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
}
