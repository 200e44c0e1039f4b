//! Runs the model checker on all cores, and prints state counts and counterexamples.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::hash::Hash;
use std::num::NonZero;
use std::time::Instant;

use stateright::{Checker, HasDiscoveries, Model};

/// A model that can be checked in parallel and has printable steps.
pub trait Checkable: Model<State: Part + Hash, Action: Part> + Clone + Send + Sync + 'static {}

impl<M: Model<State: Part + Hash, Action: Part> + Clone + Send + Sync + 'static> Checkable for M {}

/// The bounds on a model's states and actions.
pub trait Part: Clone + Debug + PartialEq + Send + Sync + 'static {}

impl<P: Clone + Debug + PartialEq + Send + Sync + 'static> Part for P {}

/// The result of an exhaustive search.
#[derive(Debug)]
pub struct Checked {
    /// Distinct states visited.
    pub states: usize,
    /// Violated properties, each with its shortest counterexample.
    pub broken: Vec<(&'static str, String)>,
    /// The `sometimes` properties that were reached.
    pub reached: BTreeSet<&'static str>,
}

/// Visits every state, and prints statistics labeled with `run`.
pub fn check(run: &str, model: impl Checkable) -> Checked {
    search(run, model, HasDiscoveries::AllFailures, std::thread::available_parallelism().map_or(1, NonZero::get))
}

/// Searches breadth-first for a counterexample to `property`.
pub fn find(run: &str, model: impl Checkable, property: &'static str) -> Option<String> {
    let checked = search(run, model, HasDiscoveries::AnyOf(BTreeSet::from([property])), 1);
    let counterexample =
        checked.broken.into_iter().find(|(name, _)| *name == property).map(|(_, counterexample)| counterexample);
    if let Some(counterexample) = &counterexample {
        println!("{run}: \"{property}\" is broken by\n{counterexample}");
    }
    counterexample
}

fn search(run: &str, model: impl Checkable, until: HasDiscoveries, threads: usize) -> Checked {
    let began = Instant::now();
    let checker = model.clone().checker().threads(threads).finish_when(until).spawn_bfs().join();
    let mut checked = Checked { states: checker.unique_state_count(), broken: Vec::new(), reached: BTreeSet::new() };
    for (name, path) in checker.discoveries() {
        if model.property(name).expectation.discovery_is_failure() {
            let steps = path.into_actions();
            let lines = steps
                .iter()
                .enumerate()
                .map(|(index, step)| format!("  {}. {}\n", index + 1, model.format_action(step)));
            checked.broken.push((name, lines.collect()));
        } else {
            checked.reached.insert(name);
        }
    }
    println!("{run}: {} states, {:.1} s", checked.states, began.elapsed().as_secs_f64());
    checked
}
