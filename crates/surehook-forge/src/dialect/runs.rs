//! A repository's newest runs, for a forge whose list of one commit's runs can lag.

use serde_json::Value;

/// One page of a repository's newest runs.
#[derive(Debug, Default)]
pub struct LatestRuns {
    pub(crate) runs: Vec<LatestRun>,
    /// The forge has listed them, and stores no run of any commit.
    pub(crate) has_none: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LatestRun {
    pub(crate) id: i64,
    pub(crate) sha: String,
    pub(crate) is_for_push: bool,
    /// Those of the forge's fields that its dialect reads.
    pub(crate) fields: Value,
}

impl LatestRuns {
    /// The ids of a commit's runs, as in `StatusOrigin::run_id`.
    pub fn ids_of(&self, sha: &str) -> Vec<i64> {
        self.of_commit(sha).map(|run| run.id).collect()
    }

    /// Whether a push of the commit has started one of them.
    pub fn has_push_of(&self, sha: &str) -> bool {
        self.of_commit(sha).any(|run| run.is_for_push)
    }

    pub(crate) fn of_commit(&self, sha: &str) -> impl Iterator<Item = &LatestRun> {
        self.runs.iter().filter(move |run| run.sha == sha)
    }
}
