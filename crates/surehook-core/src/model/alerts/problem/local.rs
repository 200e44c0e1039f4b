//! The problems that this process has detected. They are kept in memory, so they are known while the database is not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Kind, Problem};

/// The current problems, by the source that reported them. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct LocalProblems {
    sources: Arc<Mutex<BTreeMap<String, Vec<Problem>>>>,
    /// The kinds and subjects that this process has seen working.
    cleared: Arc<Mutex<BTreeSet<(Kind, String)>>>,
}

impl LocalProblems {
    /// Replaces everything that `source` reported before.
    pub fn replace(&self, source: &str, problems: Vec<Problem>) {
        self.sources.lock().insert(source.to_owned(), problems);
    }

    /// Records a problem until it is cleared. The health loop opens its alert. Returns whether it is new.
    pub fn report(&self, problem: Problem) -> bool {
        let mut sources = self.sources.lock();
        let reported = sources.entry(String::new()).or_default();
        let known = reported.iter().position(|other| (other.kind, &other.subject) == (problem.kind, &problem.subject));
        known.map(|index| reported.remove(index));
        reported.push(problem);
        known.is_none()
    }

    /// Reports a problem that an earlier process found, unless this one has reported or cleared it itself.
    pub fn inherit(&self, problem: Problem) {
        let cleared = self.cleared.lock();
        let is_reported = self.reported().iter().any(|own| own.kind == problem.kind && own.subject == problem.subject);
        if !is_reported && !cleared.contains(&(problem.kind, problem.subject.clone())) {
            self.report(problem);
        }
    }

    /// Clears a problem that was given to [`Self::report`]. Idempotent.
    pub fn clear(&self, kind: Kind, subject: &str) {
        self.cleared.lock().insert((kind, subject.to_owned()));
        if let Some(reported) = self.sources.lock().get_mut("") {
            reported.retain(|problem| problem.kind != kind || problem.subject != subject);
        }
    }

    /// The problems that were given to [`Self::report`].
    pub fn reported(&self) -> Vec<Problem> {
        self.sources.lock().get("").cloned().unwrap_or_default()
    }

    /// The problems of all sources.
    pub fn all(&self) -> Vec<Problem> {
        self.sources.lock().values().flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_inherited_unless_it_was_seen_to_be_gone() {
        let problems = LocalProblems::default();
        let failing = |subject| Problem::new(Kind::PushesFailing, subject, "", "");
        problems.clear(Kind::PushesFailing, "pushed");
        problems.inherit(failing("pushed"));
        problems.inherit(failing("untried"));
        assert_eq!(problems.reported(), [failing("untried")]);
    }
}
