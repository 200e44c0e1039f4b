//! The directories of the outbox's store import only downward, so they form no cycle.

use std::collections::BTreeSet;

use super::assert_none;
use super::source::Source;

/// Highest first.
const DIRECTORIES: [&str; 9] =
    ["jobs", "monitoring", "retention", "operate", "publishing", "lanes", "endpoints", "installation", "postgres"];

#[test]
fn directories_import_only_those_below_them() {
    assert_none(violations(&Source::read("surehook_outbox")));
}

#[test]
fn a_cycle_and_an_unlisted_module_are_detected() {
    let mut source = Source::default();
    source.add("surehook_outbox::store::jobs", "use super::{Database, lanes::claim};");
    source.add("surehook_outbox::store::lanes::claim", "use crate::store::jobs::Job;");
    source.add("surehook_outbox::store::stray", "use super::Database;");
    let expected = ["stray is not a listed directory", "surehook_outbox::store::lanes::claim imports jobs"];
    assert_eq!(Vec::from_iter(violations(&source)), expected);
}

fn violations(source: &Source) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for reference in &source.references {
        let Some(from) = name_in_store(&reference.module) else { continue };
        let Some(row) = DIRECTORIES.iter().position(|directory| *directory == from) else {
            found.insert(format!("{from} is not a listed directory"));
            continue;
        };

        if let Some(to) = name_in_store(&reference.target)
            && DIRECTORIES[..row].contains(&to)
        {
            found.insert(format!("{} imports {to}", reference.module.join("::")));
        }
    }
    found
}

fn name_in_store(path: &[String]) -> Option<&str> {
    match path {
        [_, store, name, ..] if store == "store" => Some(name),
        _ => None,
    }
}
