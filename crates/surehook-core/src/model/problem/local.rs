//! The problems that this process has detected. They are kept in memory, so they are known while the database is not.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Kind, Problem};

/// The current problems, by the source that reported them. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct LocalProblems(Arc<Mutex<BTreeMap<String, Vec<Problem>>>>);

impl LocalProblems {
    /// Replaces everything that `source` reported before.
    pub fn replace(&self, source: &str, problems: Vec<Problem>) {
        self.0.lock().insert(source.to_owned(), problems);
    }

    /// Records a problem until it is cleared. The health loop opens its alert. Returns whether it is new.
    pub fn report(&self, problem: Problem) -> bool {
        let mut sources = self.0.lock();
        let reported = sources.entry(String::new()).or_default();
        let known = reported.iter().position(|other| (other.kind, &other.subject) == (problem.kind, &problem.subject));
        known.map(|index| reported.remove(index));
        reported.push(problem);
        known.is_none()
    }

    /// Clears a problem that was given to [`Self::report`]. Idempotent.
    pub fn clear(&self, kind: Kind, subject: &str) {
        if let Some(reported) = self.0.lock().get_mut("") {
            reported.retain(|problem| problem.kind != kind || problem.subject != subject);
        }
    }

    /// The problems that were given to [`Self::report`].
    pub fn reported(&self) -> Vec<Problem> {
        self.0.lock().get("").cloned().unwrap_or_default()
    }

    /// The problems of all sources.
    pub fn all(&self) -> Vec<Problem> {
        self.0.lock().values().flatten().cloned().collect()
    }
}
