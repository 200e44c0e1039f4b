//! Replays one repository for a new hook with `--send if-passed` on its default branch, and counts the heads that the
//! gate holds or delays.
//!
//! It takes the place of app's `deployments/candidate.rs` and `proof.rs`, which gather the facts. Core's model makes
//! every decision. Each push is a fast-forward, and the hook accepts a request at once.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::{
    BuildPolicy, BuildPolicyChange, Due, Ending, Expectation, ExpectationState, Judgment, Lack, StoredBuild,
    judge_for_deployment,
};
use surehook_core::model::deployments::{CandidateBuild, DeploymentState, HistoryState, Readiness};
use surehook_core::model::proof::{CandidateHistory, CiChanges, Hold, HoldReason, Ledger, PushReading};
use surehook_outbox::model::send_mode::SendMode;
use uuid::Uuid;

use crate::endpoint::{Endpoint, WITHIN};
use crate::faults::Fault;
use crate::history::{Event, POLL_EVERY_S};

/// The time between two decisions, while waiting can change one.
const TICK: SignedDuration = SignedDuration::from_secs(POLL_EVERY_S);

/// What a person does about `deployment_held`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator {
    Absent,
    /// Runs the `build dismiss` that releases the head, as soon as the alert opens.
    Dismissing,
}

/// The outcome of one replay of one repository.
#[derive(Default)]
pub(crate) struct Deployments {
    /// The heads that got every run which they start.
    pub(crate) fully_built: usize,
    /// By cause, those of them that only a person or a further push can release.
    pub(crate) held: BTreeMap<String, usize>,
    /// By cause, those of them that are sent after a wait.
    pub(crate) delayed: BTreeMap<String, usize>,
    /// The requests that bring the hook a push whose build was lost.
    pub(crate) with_lost_build: usize,
    /// Those of them for which a workflow of that build has run on no later push.
    pub(crate) with_lost_workflow: usize,
}

/// The hook, and what is stored about its branch.
#[derive(Clone)]
struct Hook<'a> {
    endpoint: Endpoint<'a>,
    operator: Operator,
    now: Timestamp,
    /// The pushes since the last one sent, oldest first.
    unsent: Vec<Push<'a>>,
    sent_sequence: i64,
    ledger: Ledger,
    /// The events whose debts an operator has dismissed since the last decision.
    dismissed: Vec<Uuid>,
    /// Why the last decision has sent nothing.
    obstacle: Option<Obstacle>,
    /// Whether the next decision can differ without a further push.
    is_unsettled: bool,
    /// For each request, the pushes that it has brought the hook.
    requests: Vec<Vec<&'a Event>>,
}

/// A push, and its expected build.
#[derive(Clone)]
struct Push<'a> {
    event: &'a Event,
    /// Its place among all events of the repository.
    position: usize,
    /// What its survey has found due and absent.
    due: Due,
    expectation: Expectation,
    ending: Option<Ending>,
}

/// What keeps a candidate from being sent.
#[derive(Clone)]
enum Obstacle {
    /// It has no statuses.
    Unbuilt,
    Unpassed(Lack),
    Unproven(HoldReason),
}

pub(crate) fn run(events: &[Event], operator: Operator, fault: &Fault) -> Deployments {
    let mut deployments = Deployments::default();
    let mut hook = Hook::new(operator, fault);
    for (position, event) in events.iter().enumerate() {
        hook.wait_until(event.update.target.pushed_at);
        hook.endpoint.arrived = &events[..=position];
        if !event.is_on_default_branch() {
            continue;
        }

        hook.receive(event, position);
        if fault.is_built(event.head()) {
            deployments.count_head(&hook);
        }
    }
    hook.wait_until(Timestamp::MAX);

    for pushes in &hook.requests {
        deployments.count_request(pushes, fault);
    }
    deployments
}

impl Deployments {
    /// Counts the head that the hook has just received by what would become of it without a person or a further push.
    fn count_head(&mut self, hook: &Hook<'_>) {
        self.fully_built += 1;
        let Some(first_obstacle) = &hook.obstacle else { return };

        let mut left_alone = Hook { operator: Operator::Absent, ..hook.clone() };
        left_alone.wait_until(Timestamp::MAX);
        match &left_alone.obstacle {
            Some(obstacle) => *self.held.entry(obstacle.name().into()).or_default() += 1,
            None => *self.delayed.entry(first_obstacle.name().into()).or_default() += 1,
        }
    }

    /// The history alone decides what the `pushes` of one request lack.
    fn count_request(&mut self, pushes: &[&Event], fault: &Fault) {
        let mut has_lost_build = false;
        let mut lost_contexts = BTreeSet::new();
        for line in pushes.iter().flat_map(|event| &event.lines) {
            if fault.lost.contains(&line.number) {
                has_lost_build = true;
                lost_contexts.extend(line.own_contexts());
            } else {
                lost_contexts.retain(|context| !line.contexts.contains(context));
            }
        }
        self.with_lost_build += usize::from(has_lost_build);
        self.with_lost_workflow += usize::from(!lost_contexts.is_empty());
    }
}

impl<'a> Hook<'a> {
    fn new(operator: Operator, fault: &'a Fault) -> Self {
        let change = BuildPolicyChange { send: Some(SendMode::IfPassed), ..BuildPolicyChange::default() };
        let policy = BuildPolicy::default().changed(change).expect("a deploy hook needs no other option");
        Self {
            endpoint: Endpoint::new(policy, fault),
            operator,
            now: Timestamp::UNIX_EPOCH,
            unsent: Vec::new(),
            sent_sequence: 0,
            ledger: Ledger::default(),
            dismissed: Vec::new(),
            obstacle: None,
            is_unsettled: false,
            requests: Vec::new(),
        }
    }

    /// Surveys a push that has just arrived, and decides.
    fn receive(&mut self, event: &'a Event, position: usize) {
        let survey = self.endpoint.start_survey(event);
        let due = self.endpoint.due(&survey);
        let due = self.endpoint.labeled(event, &[]).absent(&event.update, due);
        self.endpoint.end_survey(&survey);

        self.unsent.push(Push { event, position, due, expectation: survey.expectation, ending: None });
        self.now = event.update.target.pushed_at;
        self.decide();
    }

    /// Makes the decisions that are due before this time.
    fn wait_until(&mut self, end: Timestamp) {
        while self.is_unsettled && self.now + TICK < end {
            self.now += TICK;
            self.decide();
        }
    }

    fn decide(&mut self) {
        self.check_builds();

        // The candidate is the newest push, apart from those that need no build.
        let mut judged = (0..self.unsent.len()).rev().map(|index| (index, self.judge(&self.unsent[index])));
        let candidate = judged.find(|(_, (readiness, _))| readiness.state != DeploymentState::Unneeded);
        let Some((index, (mut readiness, mut obstacle))) = candidate else {
            self.is_unsettled = false;
            return;
        };

        let has_passed = readiness.state == DeploymentState::Cleared;
        let reading = self.update_ledger(index, has_passed);
        if has_passed && let Some(hold) = self.find_hold(index, &reading) {
            readiness = hold.readiness(&self.endpoint.policy, self.now);
            obstacle = Some(Obstacle::Unproven(hold.reason));
        }

        self.obstacle = obstacle;
        self.is_unsettled = readiness.changes_at.is_some();
        match readiness.state {
            DeploymentState::Cleared => self.send(index),
            DeploymentState::Stuck if self.operator == Operator::Dismissing => self.dismiss(),
            _ => {}
        }
        self.is_unsettled |= self.unsent.iter().any(|push| push.expectation.state == ExpectationState::Expected);
    }

    /// Runs the deadline check for the builds that have neither a result nor an excuse.
    fn check_builds(&mut self) {
        for push in &mut self.unsent {
            if matches!(push.expectation.state, ExpectationState::Finished | ExpectationState::Dismissed) {
                continue;
            }
            let target = &push.event.update.target;
            let build = StoredBuild { expectation: push.expectation, ..StoredBuild::new(target, self.now) };
            let checked = self.endpoint.check(push.event, &self.endpoint.arrived[push.position + 1..], build);
            self.endpoint.learn(push.event, &checked.lessons);
            push.expectation = checked.next;
            push.ending = checked.ending;
        }
    }

    /// Whether the push's own build lets the hook have it.
    fn judge(&self, push: &Push<'_>) -> (Readiness, Option<Obstacle>) {
        let update = &push.event.update;
        let labeled = self.endpoint.labeled(push.event, &[]);
        let judgment = judge_for_deployment(&labeled, update, &push.due, self.now);
        let obstacle = match &judgment {
            Judgment::Passed => None,
            Judgment::Unbuilt => Some(Obstacle::Unbuilt),
            Judgment::Awaited(lack, _) | Judgment::Unconfirmed(lack) => Some(Obstacle::Unpassed(lack.clone())),
            Judgment::Failed(_) | Judgment::Running(_) => unreachable!("every status passes at once"),
        };

        let starts_by = push.expectation.counted_from + WITHIN;
        let build = CandidateBuild {
            judgment,
            expectation: Some(push.expectation.state),
            starts_by: (starts_by > self.now).then_some(starts_by),
            ending: push.ending,
            skip: update.skip,
            history: HistoryState::Read,
        };
        (build.readiness(), obstacle)
    }

    /// Enters the pushes up to the candidate at `index`, and reads the watched ones again. Returns the candidate's reading.
    fn update_ledger(&mut self, index: usize, has_passed: bool) -> PushReading {
        self.ledger.release(self.sent_sequence, &std::mem::take(&mut self.dismissed));

        let watched = self.ledger.watched();
        let mut readings = Vec::new();
        for push in &self.unsent[..index] {
            let target = &push.event.update.target;
            if target.sequence > self.ledger.sequence() || watched.iter().any(|(id, _)| *id == target.event_id) {
                readings.push(self.read(push, push.due.clone()));
            }
        }
        let candidate = &self.unsent[index];
        let own = self.read(candidate, if has_passed { Due::default() } else { candidate.due.clone() });
        readings.push(own.clone());

        self.ledger.enter(readings, &self.endpoint.policy);
        self.ledger.advance_to(own.push.sequence);
        own
    }

    fn read(&self, push: &Push<'_>, due: Due) -> PushReading {
        let update = &push.event.update;
        PushReading {
            push: update.target.clone(),
            results: self.endpoint.labeled(push.event, &[]).results_of(update, due, push.ending),
            known_until: None,
            unread_heads: Vec::new(),
            is_missing: push.expectation.state == ExpectationState::Missing,
        }
    }

    /// The proof that the candidate at `index` lacks, although it has passed.
    fn find_hold(&self, index: usize, reading: &PushReading) -> Option<Hold> {
        let policy = &self.endpoint.policy;
        let sequence = reading.push.sequence;
        // The histories lack the text of the CI's files.
        let debt = self.ledger.hold(sequence, &CiChanges::default(), policy);

        let history = CandidateHistory {
            policy,
            candidate: &self.unsent[index].event.update,
            reading,
            record: &self.endpoint.usual.record,
            unsent: self.ledger.unsent_before(sequence),
        };
        let doubt = history.lost_stage(&self.unsent[index].event.head().repo).or_else(|| history.wait(self.now));
        Hold::most_urgent(debt.into_iter().chain(doubt).collect())
    }

    fn send(&mut self, index: usize) {
        self.sent_sequence = self.unsent[index].event.update.target.sequence;
        self.requests.push(self.unsent.drain(..=index).map(|push| push.event).collect());
    }

    /// Runs the `build dismiss` that ends the obstacle, if there is one.
    fn dismiss(&mut self) {
        match self.obstacle {
            Some(Obstacle::Unproven(HoldReason::Owed { event_id, .. })) => self.dismissed.push(event_id),
            Some(Obstacle::Unpassed(Lack::Workflows(_)) | Obstacle::Unproven(HoldReason::LostStage { .. })) => {
                self.endpoint.usual.record.retire(self.now);
            }
            _ => return,
        }
        self.is_unsettled = true;
    }
}

impl Obstacle {
    fn name(&self) -> &'static str {
        match self {
            Self::Unbuilt => "no_build",
            Self::Unpassed(Lack::Job | Lack::Execution) => "no_job",
            Self::Unpassed(Lack::Workflows(_)) => "absent_workflow",
            Self::Unpassed(Lack::Stages(_)) | Self::Unproven(HoldReason::LostStage { .. }) => "absent_stage",
            Self::Unpassed(Lack::LaterJobs(_) | Lack::Follower(_)) => "later_job",
            Self::Unproven(HoldReason::Owed { .. }) => "owed_check",
            Self::Unproven(HoldReason::Unread) => "unread_push",
            Self::Unproven(HoldReason::Required { .. }) => "required_status",
            Self::Unproven(HoldReason::NoHistory { .. }) => "first_builds",
        }
    }
}
