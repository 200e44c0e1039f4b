//! The patterns of a workflow's filters. The input has a pattern on its first line, and a name on its second.
//!
//! A short input cannot reach the limits, so both are also repeated to the size that a push can have.

use std::fmt::Write as _;

use regex_automata::meta::Regex;

use super::triggers::{
    ActionsDialect, CHANGED_FILES_MAX, ChangedFiles, MatchBudget, TriggerEvent, TriggerVerdict, WorkflowFile,
};

const PATTERNS: usize = 500;
const PATH_BYTES: usize = 3_000;
/// Less than the product's, so that work which the budget misses stands out.
const STEPS: usize = 1_000_000;

pub fn check(input: &[u8]) {
    let Some((pattern, name)) = str::from_utf8(input).ok().and_then(|text| text.split_once('\n')) else { return };
    let name = name.trim_end_matches('\n');
    if name.is_empty() || pattern.contains(|character: char| character.is_control() || character == '\'') {
        return;
    }

    compare(pattern, &[name.to_owned()]);

    // Copies change no verdict, and a lack of steps only makes it unknown.
    let single = parse("branches", pattern, 1);
    let verdict = judge(&single, name, None, &mut MatchBudget::default());
    let of_copies = judge(&parse("branches", pattern, PATTERNS), name, None, &mut MatchBudget::new(STEPS));
    assert!(of_copies == verdict || of_copies == TriggerVerdict::Unknown, "copies of {pattern} for {name}");
    assert_eq!(judge(&single, name, None, &mut MatchBudget::new(0)), TriggerVerdict::Unknown, "work was not paid for");

    // The caps on memory and time apply to the largest lists.
    let long = name.repeat(PATH_BYTES.div_ceil(name.len()));
    let paths = (0..CHANGED_FILES_MAX).map(|number| format!("{name}{number}{long}")).collect();
    let files = ChangedFiles::of_diff(Vec::new(), Vec::new(), paths);
    for key in ["paths", "paths-ignore"] {
        judge(&parse(key, pattern, PATTERNS), "main", files.as_ref(), &mut MatchBudget::new(STEPS));
    }
}

/// Checks that every certain verdict agrees with a regular expression.
pub(super) fn compare(pattern: &str, names: &[String]) {
    let file = parse("branches", pattern, 1);
    let regex = Regex::new(&expression(pattern));
    for name in names {
        let verdict = judge(&file, name, None, &mut MatchBudget::default());
        if verdict != TriggerVerdict::Unknown {
            let is_match = regex.as_ref().expect("the pattern is valid").is_match(name);
            assert_eq!(verdict == TriggerVerdict::Starts, is_match, "{pattern} for {name}");
        }
    }
}

fn parse(key: &str, pattern: &str, copies: usize) -> WorkflowFile {
    let list = format!("      - '{pattern}'\n").repeat(copies);
    WorkflowFile::parse("ci.yml", Some(&format!("on:\n  push:\n    {key}:\n{list}jobs: {{}}\n")))
}

fn judge(file: &WorkflowFile, branch: &str, files: Option<&ChangedFiles>, budget: &mut MatchBudget) -> TriggerVerdict {
    file.judge(ActionsDialect::Github, &TriggerEvent::Branch(branch.to_owned()), files, budget)
}

/// Translates a valid pattern. `?`, `+` and sets mean the same in both languages.
fn expression(pattern: &str) -> String {
    let mut expression = String::from("(?s)^");
    let mut rest = pattern;
    let mut is_in_set = false;
    while let Some(first) = rest.chars().next() {
        let wildcards = [("**/", "(?:.+/)?"), ("**", ".*"), ("*", "[^/]*")];
        if let Some((wildcard, meaning)) = wildcards.into_iter().find(|(wildcard, _)| rest.starts_with(wildcard)) {
            expression.push_str(meaning);
            rest = &rest[wildcard.len()..];
            continue;
        }

        if is_in_set || matches!(first, '?' | '+' | '[') {
            expression.push(first);
        } else {
            write!(expression, "\\x{{{:x}}}", u32::from(first)).expect("a string has room");
        }
        is_in_set = first == '[' || (is_in_set && first != ']');
        rest = &rest[first.len_utf8()..];
    }
    expression + "$"
}
