//! The problems that the watchdog knows of: the last reading of the open alerts, and those of this process. Pure.

use std::collections::HashMap;

use jiff::Timestamp;
use surehook_core::model::problem::page::{Page, PageNumbers};
use surehook_core::model::problem::planner::OpenProblem;
use surehook_core::model::problem::scopes::Scopes;
use surehook_core::model::problem::{Kind, Problem};

/// What the database held at the last reading.
#[derive(Debug, Default)]
pub(super) struct Stored {
    pub(super) problems: Vec<OpenProblem>,
    /// The outbox delivers these, and their resolutions.
    pub(super) pages: Vec<Page>,
    pub(super) numbers: PageNumbers,
    /// Also covers the subjects of this process's problems.
    pub(super) scopes: Scopes,
}

#[derive(Clone, Debug)]
pub(super) struct Known {
    pub(super) kind: Kind,
    pub(super) open: OpenProblem,
    /// This process has detected it.
    pub(super) is_local: bool,
}

/// Merges the stored and the local problems, oldest first. Omits notices and muted kinds.
pub(super) fn merge(stored: &[OpenProblem], local: Vec<Problem>, mute: &[String], now: Timestamp) -> Vec<Known> {
    let mut known = Vec::new();
    let mut positions = HashMap::new();
    for open in stored {
        positions.insert((open.problem.kind, open.problem.subject.clone()), known.len());
        known.push(Known { kind: open.problem.kind, open: open.clone(), is_local: false });
    }
    for problem in local.into_iter().filter(|problem| !problem.is_tentative) {
        let position = *positions.entry((problem.kind, problem.subject.clone())).or_insert(known.len());
        match known.get_mut(position) {
            Some(found) => {
                found.open.problem = problem;
                found.open.is_described = true;
                found.is_local = true;
            }
            None => known.push(Known { kind: problem.kind, open: OpenProblem::unstored(problem, now), is_local: true }),
        }
    }
    known.retain(|found| found.kind.severity().is_some() && !mute.iter().any(|kind| kind == found.kind.name()));
    known
}
