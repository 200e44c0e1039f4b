//! Draws the events, the faults of the receivers, and the actions of the operator.

use surehook_testkit::rng::SeededRng;

use super::Seconds;
use super::receiver::{Fault, FaultScope, NO_RESPONSE};

pub(super) const PUSH: &str = "RepositoryPushed";
pub(super) const REPOSITORY: &str = "acme/app";
/// Only the endpoint with an owner subscribes to it.
pub(super) const INVOICE: &str = "invoice.sent";
const ORDER_TYPES: [&str; 2] = ["order.created", "order.paid"];
const REFS: [&str; 4] = ["refs/heads/main", "refs/heads/docs", "refs/tags/v1", "refs/tags/v2"];

const STEPS: usize = 24;
/// The times between the steps of a story, which lasts minutes, half an hour or days.
const PACES: [&[Seconds]; 4] = [&[5, 5, 10, 20], &[5, 10, 30, 65], &[5, 30, 65, 125, 305], &[5, 305, 3_605, 36_005]];
/// Longer than any wait for a retry.
const LAST_WAIT_S: Seconds = 36_005;
/// With the last wait, a story stays below the default of `--max-age`.
const DURATION_MAX_S: Seconds = 60 * 3_600;

/// Each has the default retry settings, and its own receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndpointKind {
    Always,
    Owned,
    IfMissing,
    Never,
}

#[derive(Clone, Debug)]
pub(super) struct StoryEvent {
    pub(super) aggregate: String,
    pub(super) event_type: &'static str,
    /// Only a push has one.
    pub(super) ref_name: Option<&'static str>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum EndpointAction {
    Break(Fault),
    /// The receiver recovers after this many further requests.
    RecoverAfter(u64),
    Test,
    Pause,
    Resume,
    ChangeUrl,
    ChangeSecret,
    /// Redelivers the newest withheld event, as a rescue does.
    SendWithheld,
}

/// The actions come before the events.
pub(super) struct StoryStep {
    pub(super) at: Seconds,
    pub(super) actions: Vec<(EndpointKind, EndpointAction)>,
    pub(super) events: Vec<StoryEvent>,
}

impl EndpointKind {
    pub(super) const ALL: [Self; 4] = [Self::Always, Self::Owned, Self::IfMissing, Self::Never];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::Owned => "owned",
            Self::IfMissing => "if-missing",
            Self::Never => "never",
        }
    }

    pub(super) fn withholds(self, event: &StoryEvent) -> bool {
        self == Self::Never || (self == Self::IfMissing && event.event_type == PUSH)
    }
}

/// Every story begins with working receivers, and ends with working receivers and active endpoints.
pub(super) fn draw(seed: u64) -> Vec<StoryStep> {
    let rng = &mut SeededRng::new(seed);
    let pace = *rng.pick(&PACES);
    // Other lanes' successes change what a failure means, so some stories have only one lane.
    let aggregates = *rng.pick::<&[&str]>(&[&[REPOSITORY], &["acme/1"], &[REPOSITORY, REPOSITORY, "acme/1", "acme/2"]]);
    let tests_one_in = *rng.pick(&[2, 12, 12]);
    let burst_step = rng.one_in(4).then_some(STEPS - 4);
    let mut steps = Vec::new();
    let mut at = 0;
    for number in 0..STEPS {
        let wait_s = *rng.pick(pace);
        at += if at + wait_s < DURATION_MAX_S { wait_s } else { pace[0] };
        let mut step = StoryStep { at, actions: Vec::new(), events: Vec::new() };
        for kind in EndpointKind::ALL {
            let actions = draw_actions(rng, kind, number, tests_one_in);
            step.actions.extend(actions.into_iter().map(|action| (kind, action)));
        }
        if number < 5 || rng.one_in(2) {
            step.events.push(draw_event(rng, aggregates));
        }
        if burst_step == Some(number) {
            add_failing_burst(rng, &mut step);
        }
        steps.push(step);
    }
    let repair = |kind| [(kind, EndpointAction::RecoverAfter(0)), (kind, EndpointAction::Resume)];
    steps.push(StoryStep { at: at + LAST_WAIT_S, actions: EndpointKind::ALL.map(repair).concat(), events: Vec::new() });
    steps
}

fn draw_event(rng: &mut SeededRng, aggregates: &[&str]) -> StoryEvent {
    let aggregate = (*rng.pick(aggregates)).to_owned();
    // A repository's lane also has events that are not pushes.
    if aggregate == REPOSITORY && !rng.one_in(8) {
        return StoryEvent { aggregate, event_type: PUSH, ref_name: Some(*rng.pick(&REFS)) };
    }
    let event_type = *rng.pick(&ORDER_TYPES);
    StoryEvent { aggregate, event_type, ref_name: None }
}

fn draw_actions(rng: &mut SeededRng, kind: EndpointKind, step: usize, tests_one_in: u64) -> Vec<EndpointAction> {
    const FIRST_FAULT_STEP: usize = 2;
    let mut actions = Vec::new();
    if matches!(kind, EndpointKind::IfMissing | EndpointKind::Never) && (step < FIRST_FAULT_STEP || rng.one_in(3)) {
        actions.push(EndpointAction::SendWithheld);
    }
    if step < FIRST_FAULT_STEP {
        return actions;
    }
    if step == FIRST_FAULT_STEP || rng.one_in(12) {
        actions.push(EndpointAction::Break(draw_fault(rng, kind)));
    }
    match rng.below(50) {
        0..2 => actions.push(EndpointAction::RecoverAfter(rng.below(4))),
        2 => actions.push(EndpointAction::Pause),
        3..11 => actions.push(EndpointAction::Resume),
        11 => actions.push(EndpointAction::ChangeUrl),
        12..14 => actions.push(EndpointAction::ChangeSecret),
        _ => {}
    }
    if rng.one_in(tests_one_in) {
        actions.push(EndpointAction::Test);
    }
    actions
}

fn draw_fault(rng: &mut SeededRng, kind: EndpointKind) -> Fault {
    let scope = match rng.below(4) {
        0 => FaultScope::All,
        1 => FaultScope::Ref(rng.pick::<&str>(&["refs/heads/main", "refs/heads/docs", "refs/tags/"])),
        2 => FaultScope::Type(rng.pick::<&str>(&[ORDER_TYPES[0], ORDER_TYPES[1], PUSH])),
        _ => FaultScope::AllReplicasButOneOf(2 + rng.below(9)),
    };
    let status = draw_status(rng, kind);
    let other = if rng.one_in(4) { draw_status(rng, kind) } else { status };
    Fault { scope, statuses: [status, other] }
}

fn draw_status(rng: &mut SeededRng, kind: EndpointKind) -> u16 {
    let status = match rng.below(5) {
        0 | 1 => 404,
        2 | 3 => *rng.pick(&[NO_RESPONSE, 400, 401, 409, 410, 429, 500, 500, 502, 503]),
        _ => 300 + u16::try_from(rng.below(300)).unwrap(),
    };
    // A 410 disables an endpoint with an owner, which ends its subscription.
    if status == 410 && kind == EndpointKind::Owned { 400 } else { status }
}

/// Many lanes of one customer fail at once.
fn add_failing_burst(rng: &mut SeededRng, step: &mut StoryStep) {
    let fault = Fault { scope: FaultScope::All, statuses: *rng.pick(&[[404, 404], [400, 404], [400, 503]]) };
    step.actions.push((EndpointKind::Owned, EndpointAction::Break(fault)));
    for number in 0..80 {
        step.events.push(StoryEvent {
            aggregate: format!("acme/invoice-{number}"),
            event_type: INVOICE,
            ref_name: None,
        });
    }
}
