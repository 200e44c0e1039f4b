//! One filter of a trigger, such as `branches` or `paths-ignore`.
//!
//! Of the patterns that match, the last decides, and one that starts with `!` excludes.

use super::budget::MatchBudget;
use super::pattern::Pattern;

const PATTERNS_MAX: usize = 500;
const PATTERN_BYTES_MAX: usize = 300;
const SEPARATOR: &str = "\0";

#[derive(Clone, Debug)]
pub(super) struct PatternList {
    /// The joined patterns. They are parsed for each use, because they are kept for many repositories.
    text: String,
    /// It is the `-ignore` form, which passes whatever matches no pattern.
    is_ignoring: bool,
}

impl PatternList {
    /// `None` for a list that a forge rejects, or that the forges read differently.
    pub(super) fn parse(texts: &[&str], is_ignoring: bool, is_for_paths: bool) -> Option<Self> {
        let is_doubtful = |text: &&str| {
            let (is_exclusion, pattern) = split_exclusion(text);
            pattern.len() > PATTERN_BYTES_MAX
                || (is_ignoring && is_exclusion)
                || (is_for_paths && pattern.contains(['?', '+', '[']))
                || pattern.starts_with('/')
                || pattern.ends_with('/')
                || pattern.contains(SEPARATOR)
                || Pattern::parse(pattern).is_none()
        };
        if texts.len() > PATTERNS_MAX || texts.iter().any(is_doubtful) || texts.iter().all(|text| text.starts_with('!'))
        {
            return None;
        }
        Some(Self { text: texts.join(SEPARATOR), is_ignoring })
    }

    pub(super) fn bytes(&self) -> usize {
        self.text.len()
    }

    /// Whether one of the names passes. `None` if the budget does not suffice.
    pub(super) fn passes_any<'n>(
        &self,
        names: impl IntoIterator<Item = &'n String>,
        budget: &mut MatchBudget,
    ) -> Option<bool> {
        budget.spend(self.text.len())?;
        let mut last_first = Vec::new();
        for (is_exclusion, pattern) in self.text.rsplit(SEPARATOR).map(split_exclusion) {
            last_first.push((Pattern::parse(pattern)?, !self.is_ignoring && !is_exclusion));
        }

        for name in names {
            budget.spend(name.len())?;
            let name = Vec::from_iter(name.chars());
            let mut passes = self.is_ignoring;
            for (pattern, passes_match) in &last_first {
                if pattern.matches(&name, budget)? {
                    passes = *passes_match;
                    break;
                }
            }
            if passes {
                return Some(true);
            }
        }
        Some(false)
    }
}

fn split_exclusion(text: &str) -> (bool, &str) {
    text.strip_prefix('!').map_or((false, text), |pattern| (true, pattern))
}
