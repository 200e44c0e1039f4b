//! Limits the work of matching. Whoever can push chooses both the patterns and the names.

/// The steps for all verdicts about one update, for which the deadline check waits.
pub(super) const STEPS_MAX: usize = 50_000_000;

/// The steps that remain. A step compares one character with one part of a pattern.
#[derive(Debug)]
pub struct MatchBudget {
    steps: usize,
}

impl MatchBudget {
    pub fn new(steps: usize) -> Self {
        Self { steps }
    }

    /// Pays for work before it is done. `None`, and nothing is paid, if too few steps remain.
    pub(super) fn spend(&mut self, steps: usize) -> Option<()> {
        self.steps = self.steps.checked_sub(steps)?;
        Some(())
    }
}

impl Default for MatchBudget {
    fn default() -> Self {
        Self::new(STEPS_MAX)
    }
}
