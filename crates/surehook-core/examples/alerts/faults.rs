//! The faults that a replay injects into a history, and the statuses that each update then gets.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use surehook_core::model::builds::Report;
use uuid::Uuid;

use crate::history::{Event, Line, is_from_base, workflow_of};

const SINGLE_LOSSES_PERCENT: u128 = 2;
/// An outage lasts for this many pushes in every 100.
const OUTAGE_PUSHES: u128 = 15;
/// The context of a bot that reports on every commit, and that surehook does not know.
const BYSTANDER: &str = "Code review";
/// A directory or workflow can stop if this many of its builds follow the middle of the history.
const STOPPED_BUILDS_MIN: usize = 3;
/// A workflow must also have run for one of this many pushes before the middle.
const RECENT_PUSHES: u32 = 20;

/// What goes wrong in one replay. By default, nothing does.
#[derive(Clone, Default)]
pub(crate) struct Fault {
    /// The numbers of the lines whose builds are withheld.
    pub(crate) lost: HashSet<u32>,
    /// Their runs of `pull_request_target` still start.
    pub(crate) keeps_base_runs: bool,
    pub(crate) has_bystander: bool,
    /// A workflow, and the first push for which it does not run.
    pub(crate) stopped: Option<(String, u32)>,
}

impl Fault {
    pub(crate) fn single_losses(repositories: &[Vec<Event>]) -> Self {
        Self::losing(repositories.iter().flatten(), |line| draw(&line.number.to_string()) < SINGLE_LOSSES_PERCENT)
    }

    pub(crate) fn outages(repositories: &[Vec<Event>]) -> Self {
        Self::losing(repositories.iter().flatten(), is_in_outage)
    }

    pub(crate) fn outages_of_pull_requests(repositories: &[Vec<Event>]) -> Self {
        Self::losing(repositories.iter().flatten(), |line| line.is_pull_request() && is_in_outage(line))
    }

    /// One fault for each top-level directory: from the middle on, an update that changes only that one is not built.
    pub(crate) fn stopped_directories(events: &[Event]) -> Vec<Self> {
        let middle = middle_push(events);
        let directories = BTreeSet::from_iter(lines_of(events).filter_map(Line::only_directory));
        let stop =
            |directory| Self::losing(events, |line| line.push >= middle && line.only_directory() == Some(directory));
        directories.into_iter().map(stop).filter(|fault| fault.lost.len() >= STOPPED_BUILDS_MIN).collect()
    }

    /// One fault for each workflow that is in use in the middle of the history, and runs beside another.
    pub(crate) fn stopped_workflows(events: &[Event]) -> Vec<Self> {
        let middle = middle_push(events);
        let mut recent = BTreeSet::new();
        let mut later_runs: BTreeMap<&str, usize> = BTreeMap::new();
        for line in lines_of(events) {
            let workflows = Vec::from_iter(line.own_contexts().map(|context| workflow_of(context)));
            if line.push >= middle {
                for workflow in workflows {
                    *later_runs.entry(workflow).or_default() += 1;
                }
            } else if line.push + RECENT_PUSHES >= middle && workflows.len() > 1 {
                recent.extend(workflows);
            }
        }

        recent.retain(|workflow| later_runs.get(workflow).is_some_and(|runs| *runs >= STOPPED_BUILDS_MIN));
        recent.into_iter().map(|name| Self { stopped: Some((name.to_owned(), middle)), ..Self::default() }).collect()
    }

    /// Whether the CI server builds the line's own code.
    pub(crate) fn is_built(&self, line: &Line) -> bool {
        line.own_contexts().any(|context| self.runs(line, context))
    }

    pub(crate) fn reports(&self, line: &Line) -> Vec<Report> {
        let contexts = line.contexts.iter().map(String::as_str).filter(|context| self.runs(line, context));
        line.reports(contexts.chain(self.has_bystander.then_some(BYSTANDER)))
    }

    fn runs(&self, line: &Line, context: &str) -> bool {
        let is_lost = self.lost.contains(&line.number) && !(self.keeps_base_runs && is_from_base(context));
        let has_stopped =
            self.stopped.as_ref().is_some_and(|(name, from)| name == workflow_of(context) && line.push >= *from);
        !is_lost && !has_stopped
    }

    fn losing<'e>(events: impl IntoIterator<Item = &'e Event>, is_lost: impl Fn(&Line) -> bool) -> Self {
        let lines = events.into_iter().flat_map(|event| &event.lines);
        let lost = lines.filter(|line| line.is_measured() && line.needs_build() && is_lost(line));
        Self { lost: lost.map(|line| line.number).collect(), ..Self::default() }
    }
}

pub(crate) fn lines_of(events: &[Event]) -> impl Iterator<Item = &Line> {
    events.iter().flat_map(|event| &event.lines)
}

fn middle_push(events: &[Event]) -> u32 {
    lines_of(events).map(|line| line.push).max().unwrap_or(0) / 2
}

/// Each repository has its outages at other times.
fn is_in_outage(line: &Line) -> bool {
    (u128::from(line.push) + draw(&line.repo)) % 100 < OUTAGE_PUSHES
}

/// A pseudorandom number below 100, which is the same in every run.
fn draw(seed: &str) -> u128 {
    Uuid::new_v5(&Uuid::nil(), seed.as_bytes()).as_u128() % 100
}
