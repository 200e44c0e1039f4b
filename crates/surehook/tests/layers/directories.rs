//! The directories of the outbox's store, the command line and the rules about builds import only downward, so they form no cycle.

use std::collections::BTreeSet;

use super::assert_none;
use super::source::Source;

/// A module, and all of its children, highest first.
struct Order {
    parent: &'static [&'static str],
    children: &'static [&'static str],
    /// Whether a child may import the items of the parent itself.
    shares_items: bool,
    /// Whether unit tests may import upward.
    exempts_tests: bool,
}

const OUTBOX_STORE: Order = Order {
    parent: &["surehook_outbox", "store"],
    children: &[
        "jobs",
        "monitoring",
        "retention",
        "operate",
        "publishing",
        "lanes",
        "endpoints",
        "installation",
        "postgres",
    ],
    shares_items: true,
    exempts_tests: false,
};
/// Its tests check the hints and the help against the whole parser.
const CLI: Order = Order {
    parent: &["surehook", "cli"],
    children: &["startup", "commands", "client", "arguments", "globals", "signals", "output"],
    shares_items: false,
    exempts_tests: true,
};
const COMMANDS: Order = Order {
    parent: &["surehook", "cli", "commands"],
    children: &["administer", "run", "set_up", "check", "history", "shell"],
    ..CLI
};
const BUILDS: Order = Order {
    parent: &["surehook_core", "model", "builds"],
    children: &["tests", "sample", "unmatched", "decision", "labels", "usual", "policy", "facts"],
    shares_items: false,
    exempts_tests: true,
};

/// Users know this function as `store::endpoints::resume`, so that module re-exports it.
const REEXPORTED: [&str; 5] = ["surehook_outbox", "store", "jobs", "catch_up", "resume_endpoint"];

#[test]
fn directories_import_only_those_below_them() {
    for order in [OUTBOX_STORE, CLI, COMMANDS, BUILDS] {
        assert_none(order.violations(&Source::read(order.parent[0])));
    }
}

#[test]
fn a_cycle_and_an_unlisted_module_are_detected() {
    let mut source = Source::default();
    source.add("surehook_outbox::store::jobs", "use super::{Database, lanes::claim};");
    source.add("surehook_outbox::store::lanes::claim", "use crate::store::jobs::Job;");
    source.add("surehook_outbox::store::stray", "use super::Database;");
    let expected = ["stray is not a listed directory", "surehook_outbox::store::lanes::claim imports jobs"];
    assert_eq!(Vec::from_iter(OUTBOX_STORE.violations(&source)), expected);
}

#[test]
fn an_import_through_the_command_line_itself_is_detected() {
    let mut source = Source::default();
    source.add("surehook::cli::output", "use super::Globals; mod tests { use crate::cli::commands::Cli; }");
    assert_eq!(Vec::from_iter(CLI.violations(&source)), ["surehook::cli::output imports Globals"]);
}

impl Order {
    fn violations(&self, source: &Source) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for reference in &source.references {
            let Some(from) = self.child_in(&reference.module) else { continue };
            let Some(row) = self.row_of(from) else {
                found.insert(format!("{from} is not a listed directory"));
                continue;
            };
            if self.exempts_tests && reference.module.iter().any(|name| name == "tests") {
                continue;
            }

            let Some(to) = self.child_in(&reference.target) else { continue };
            let is_allowed = self.row_of(to).map_or(self.shares_items, |to_row| to_row >= row);
            if !is_allowed && reference.target != REEXPORTED {
                found.insert(format!("{} imports {to}", reference.module.join("::")));
            }
        }
        found
    }

    fn child_in<'a>(&self, path: &'a [String]) -> Option<&'a str> {
        let (parent, rest) = path.split_at_checked(self.parent.len())?;
        rest.first().filter(|_| parent == self.parent).map(String::as_str)
    }

    fn row_of(&self, name: &str) -> Option<usize> {
        self.children.iter().position(|child| *child == name)
    }
}
