//! The work that a run must have done before a clean audit means anything. No I/O.

use crate::plan::{Component, Plan};
use crate::scenario::Shape;
use crate::timeline::Happened;

/// One in this many of the faults that were due for a component must take effect. A busy machine skips many, because
/// their target is still restarting.
const FAULTS_DUE_PER_EFFECT_MAX: usize = 10;

/// The work that a run has done.
pub(crate) struct Work<'a> {
    /// How long the clients pushed. It is less than the plan's duration if `--pushes` ended the run.
    pub(crate) pushing_ms: u64,
    /// Pushes that git called successful.
    pub(crate) pushes_accepted: usize,
    /// The faults that were injected or skipped.
    pub(crate) happened: &'a [Happened],
}

/// Says which minimum the run has missed, if any.
pub(crate) fn shortfall(plan: &Plan, shape: &Shape, work: &Work<'_>) -> Option<String> {
    too_few_pushes(shape, work).or_else(|| too_few_faults(plan, work))
}

fn too_few_pushes(shape: &Shape, work: &Work<'_>) -> Option<String> {
    let intervals = work.pushing_ms / (shape.push_interval_s_max * 1000);
    let needed = usize::try_from(intervals).unwrap_or(usize::MAX).max(1);
    if work.pushes_accepted >= needed {
        return None;
    }
    Some(format!("the scenario needs {needed} accepted pushes, and had {}", work.pushes_accepted))
}

fn too_few_faults(plan: &Plan, work: &Work<'_>) -> Option<String> {
    let due: Vec<Component> =
        plan.steps.iter().filter(|step| step.at_ms <= work.pushing_ms).map(|step| step.fault.component()).collect();
    if due.is_empty() {
        return Some("the pushes ended before the first fault".into());
    }

    let injected: Vec<Component> =
        work.happened.iter().filter(|fault| !fault.is_skipped()).map(|fault| fault.fault.component()).collect();
    for component in Component::ALL {
        let due_count = due.iter().filter(|other| **other == component).count();
        let injected_count = injected.iter().filter(|other| **other == component).count();
        let needed = due_count.div_ceil(FAULTS_DUE_PER_EFFECT_MAX);
        if injected_count < needed {
            let name = component.name();
            return Some(format!(
                "{injected_count} of the {due_count} faults for {name} took effect, and the scenario needs {needed}"
            ));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Fault, Step};
    use crate::scenario::Scenario;
    use crate::timeline::Injection::{Injected, Skipped};

    /// A minute with a kill of git every second from 1 s to 30 s, and a kill of the server at 50 s.
    fn judge(pushing_s: u64, pushes_accepted: usize, git_kills: u64, server_was_killed: bool) -> Option<String> {
        let mut steps: Vec<Step> = (1..=30).map(|at_s| Step { at_ms: at_s * 1000, fault: Fault::KillGit }).collect();
        steps.push(Step { at_ms: 50_000, fault: Fault::KillServer { tree: false } });
        let happen = |step: &Step| {
            let took_effect =
                if step.fault == Fault::KillGit { step.at_ms <= git_kills * 1000 } else { server_was_killed };
            let note = if took_effect { Injected(String::new()) } else { Skipped("no target") };
            Happened { from_ms: step.at_ms, until_ms: step.at_ms, fault: step.fault, note }
        };
        let happened: Vec<Happened> = steps.iter().map(happen).collect();
        let plan = Plan { seed: 1, scenario: Scenario::Everything, duration_ms: 60_000, steps };
        let work = Work { pushing_ms: pushing_s * 1000, pushes_accepted, happened: &happened };
        shortfall(&plan, &Scenario::Everything.shape(), &work)
    }

    #[test]
    fn a_run_needs_a_push_for_every_three_seconds() {
        assert_eq!(judge(60, 20, 30, true), None);
        assert_eq!(judge(60, 19, 30, true).unwrap(), "the scenario needs 20 accepted pushes, and had 19");
    }

    #[test]
    fn each_component_needs_a_tenth_of_its_faults() {
        assert_eq!(judge(60, 20, 3, true), None);
        assert_eq!(judge(60, 20, 2, true).unwrap(), "2 of the 30 faults for git took effect, and the scenario needs 3");
        assert_eq!(
            judge(60, 20, 30, false).unwrap(),
            "0 of the 1 faults for serve took effect, and the scenario needs 1"
        );
    }

    #[test]
    fn a_run_that_ends_early_needs_only_the_faults_that_were_due_but_at_least_one() {
        assert_eq!(judge(9, 3, 1, false), None);
        assert_eq!(judge(0, 3, 0, false).unwrap(), "the pushes ended before the first fault");
    }
}
