//! One filter of a trigger, such as `branches` or `paths-ignore`.
//!
//! `*` stops at a slash, and `**` does not. `?` and `+` apply to the preceding character or `[0-9]`. Of the patterns that
//! match, the last decides, and one that starts with `!` excludes.

use std::fmt::Write as _;

use regex_automata::meta::Regex;

const PATTERNS_MAX: usize = 500;
const PATTERN_BYTES_MAX: usize = 300;
/// Each further `*` multiplies the states of the matcher.
const STARS_MAX: usize = 8;

/// Its patterns are compiled for each use, because they are kept for many repositories.
#[derive(Clone, Debug)]
pub(super) struct PatternList {
    /// The last one first, each as a regular expression, and whether a match passes the filter.
    patterns: Vec<(String, bool)>,
    /// It is the `-ignore` form, which passes whatever matches no pattern.
    is_ignoring: bool,
}

impl PatternList {
    /// `None` for a list that a forge rejects, or that the forges read differently.
    pub(super) fn parse(texts: &[&str], is_ignoring: bool, is_for_paths: bool) -> Option<Self> {
        let mut patterns = Vec::new();
        for text in texts.iter().rev() {
            let excluded = text.strip_prefix('!');
            let pattern = excluded.unwrap_or(text);
            let is_doubtful = (is_ignoring && excluded.is_some())
                || (is_for_paths && pattern.contains(['?', '+', '[']))
                || pattern.starts_with('/')
                || pattern.ends_with('/');
            let is_too_long = pattern.len() > PATTERN_BYTES_MAX || pattern.matches('*').count() > STARS_MAX;
            if is_doubtful || is_too_long || patterns.len() == PATTERNS_MAX {
                return None;
            }
            patterns.push((expression(pattern)?, !is_ignoring && excluded.is_none()));
        }
        (is_ignoring || patterns.iter().any(|(_, passes)| *passes)).then_some(Self { patterns, is_ignoring })
    }

    /// Whether one of the names passes. `None` if the patterns cannot be compiled.
    pub(super) fn passes_any<'n>(&self, names: impl IntoIterator<Item = &'n String>) -> Option<bool> {
        let regex = Regex::new_many(&Vec::from_iter(self.patterns.iter().map(|(expression, _)| expression))).ok()?;
        // Of several expressions that match, the first is reported.
        let passes = |name: &String| match regex.find(name) {
            Some(found) => self.patterns[found.pattern().as_usize()].1,
            None => self.is_ignoring,
        };
        Some(names.into_iter().any(passes))
    }
}

fn expression(pattern: &str) -> Option<String> {
    let mut expression = String::from("(?s)^");
    let mut rest = pattern;
    let mut can_repeat = false;
    while let Some(first) = rest.chars().next() {
        let starts_part = rest.len() == pattern.len() || pattern[..pattern.len() - rest.len()].ends_with('/');
        let length = match first {
            '*' if rest.starts_with("***") || (rest.starts_with("**/") && !starts_part) => return None,
            '*' => {
                let wildcards = [("**/", "(?:.+/)?"), ("**", ".*"), ("*", "[^/]*")];
                let (wildcard, meaning) = wildcards.into_iter().find(|(wildcard, _)| rest.starts_with(wildcard))?;
                expression.push_str(meaning);
                wildcard.len()
            }
            '?' | '+' if can_repeat => {
                expression.push(first);
                1
            }
            '[' => {
                let set = rest[1..].split_once(']').map(|(set, _)| set).filter(|set| is_plain_set(set))?;
                write!(expression, "[{set}]").ok()?;
                set.len() + 2
            }
            '?' | '+' | ']' | '{' | '}' | '\\' => return None,
            _ => {
                write!(expression, "\\x{{{:x}}}", u32::from(first)).ok()?;
                first.len_utf8()
            }
        };
        can_repeat = !matches!(first, '*' | '?' | '+');
        rest = &rest[length..];
    }
    (!pattern.is_empty()).then(|| expression + "$")
}

/// Whether it has only letters, digits and ranges of those.
fn is_plain_set(set: &str) -> bool {
    set.split('-').all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}
