//! Draws an endpoint's settings, what happens to it, and the weeks in between.

use serde_json::{Value, json};
use surehook_testkit::rng::SeededRng;

pub(super) const MAIN: &str = "refs/heads/main";
pub(super) const TOPIC: &str = "refs/heads/topic";
/// Each push appends the number of its step.
pub(super) const TAG: &str = "refs/tags/v1.";

const STEPS: usize = 9;
/// After three weeks nothing has expired yet, and after six everything has.
const WAITS_IN_WEEKS: [u64; 6] = [0, 0, 1, 3, 6, 6];

pub(super) struct AgingStory {
    /// The options of the endpoint.
    pub(super) settings: Value,
    pub(super) steps: Vec<AgingStep>,
}

/// The weeks that pass first if retention runs, the action, and how the CI server treats the webhooks that follow.
pub(super) type AgingStep = (u64, Action, CiBehavior);

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Push(&'static str),
    /// The CI server builds the push without surehook, as it does for a forge's own webhook.
    PushAndBuild(&'static str),
    /// An application's event with a field `ref`, which does not make it a push.
    Publish,
    ReplayAll,
    /// Redelivers the oldest dead letter under a new id.
    Redeliver,
    /// Dismisses the oldest dead letter, and replays it after the next run of retention.
    ReplayDismissed,
    Pause,
    CatchUp,
    ExcludeTopic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CiBehavior {
    Builds,
    Ignores,
    Rejects,
}

impl AgingStory {
    pub(super) fn written(steps: &[AgingStep]) -> Self {
        let settings = json!({
            "repository": "*", "max_attempts": 1, "expect_status": "ci", "expect_within_s": 600,
        });
        Self { settings, steps: steps.to_vec() }
    }
}

pub(super) fn draw(seed: u64) -> AgingStory {
    let rng = &mut SeededRng::new(seed);
    let mut story = AgingStory::written(&[]);
    story.settings["ordered"] = json!(!rng.one_in(3));
    story.settings["format"] = json!(rng.pick(&["native", "native", "github"]));
    story.settings["send"] = json!(rng.pick(&["always", "always", "if-missing"]));

    for number in 0..STEPS {
        let action = if number < 3 || !rng.one_in(3) { draw_event(rng) } else { draw_operation(rng) };
        let behavior = *rng.pick(&[CiBehavior::Builds, CiBehavior::Ignores, CiBehavior::Rejects]);
        story.steps.push((*rng.pick(&WAITS_IN_WEEKS), action, behavior));
    }

    let repair = *rng.pick(&[Action::ReplayAll, Action::CatchUp]);
    story.steps.push((6, repair, CiBehavior::Builds));
    story
}

fn draw_event(rng: &mut SeededRng) -> Action {
    let name = *rng.pick(&[MAIN, MAIN, TOPIC, TAG]);
    match rng.below(8) {
        0 | 1 => Action::Publish,
        2 => Action::PushAndBuild(name),
        _ => Action::Push(name),
    }
}

fn draw_operation(rng: &mut SeededRng) -> Action {
    use Action::{CatchUp, Pause, Redeliver, ReplayAll, ReplayDismissed};
    *rng.pick(&[ReplayAll, Redeliver, ReplayDismissed, Pause, CatchUp])
}
