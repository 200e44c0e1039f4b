//! The details of a page, which can have several members and subjects.

use std::collections::{BTreeSet, HashSet};

use crate::model::alerts::problem::{EVENT_TYPE_PREFIX, Member, Problem};
use crate::model::wording::list;

/// The most names in one clause. The native body lists the others.
const NAMES_MAX: usize = 20;

/// The details of the `lead`, which is a member of `problem`, with the names that they do not mention.
pub fn of_page(problem: &Problem, lead: &Member, members: &BTreeSet<&str>, subjects: &BTreeSet<&str>) -> String {
    let mut details = lead.details.as_ref().unwrap_or(&problem.details).clone();
    if let Some(cause) = lead.cause.describe().filter(|cause| !details.contains(cause.as_str())) {
        details += &format!("; cause: {cause}");
    }

    let words: HashSet<&str> =
        details.split_whitespace().map(|word| word.trim_matches([',', ';', ':', '.', '(', ')', '\'', '"'])).collect();
    let is_unnamed = |name: &&str| *name != problem.name && !words.contains(name.trim_start_matches(EVENT_TYPE_PREFIX));
    let affected = Vec::from_iter(members.iter().copied().filter(is_unnamed));
    let reporting = Vec::from_iter(subjects.difference(members).copied().filter(is_unnamed));

    for (introduction, names) in [("this also affects", affected), ("also reported for", reporting)] {
        if !names.is_empty() {
            details += &format!("; {introduction} {}", list(&names, NAMES_MAX));
        }
    }
    details
}
