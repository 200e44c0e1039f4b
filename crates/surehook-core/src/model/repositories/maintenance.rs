//! Repository maintenance tasks and their results, as logs and metrics name them.

/// A maintenance task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Task {
    /// Removes old reflog entries that have been captured.
    TrimLogs,
    /// Packs loose refs.
    PackRefs,
    /// Combines small packs and loose objects into larger packs.
    Repack,
    /// Repacks everything. Unreachable objects move to a cruft pack until they expire.
    RepackAll,
}

impl Task {
    /// Every task.
    pub const ALL: [Self; 4] = [Self::TrimLogs, Self::PackRefs, Self::Repack, Self::RepackAll];

    /// Its name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The outcome of a maintenance task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Ended {
    /// The task completed.
    Done,
    /// A push interrupted the task. The next pass retries it.
    GaveWay,
    /// The task failed. The next pass retries it.
    Failed,
}

impl Ended {
    /// Every outcome.
    pub const ALL: [Self; 3] = [Self::Done, Self::GaveWay, Self::Failed];

    /// Its name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
