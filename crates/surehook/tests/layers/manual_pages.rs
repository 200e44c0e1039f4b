//! Messages and help name a page of the manual through `manual::page`, because a user of the binary has no `docs`.

use clap::{Command, CommandFactory as _};
use surehook::Cli;

use super::PRODUCT;
use super::source::{crate_directory, files};

/// The module that locates pages, and the one that builds the `runbook` field of alerts, which receivers see.
const EXEMPT: [&str; 2] = ["surehook-core/src/manual.rs", "surehook-core/src/model/alerts/runbook.rs"];

/// The pages in `text` that follow neither a directory nor the call that locates them.
fn bare_pages(text: &str) -> Vec<&str> {
    let mut pages = Vec::new();
    for (start, _) in text.match_indices("docs/") {
        let (before, rest) = text.split_at(start);
        let path = rest.split(|c: char| !(c.is_alphanumeric() || "/._-".contains(c))).next().unwrap();
        if path.contains(".md") && !before.ends_with('/') && !before.ends_with("manual::page(\"") {
            pages.push(path);
        }
    }
    pages
}

fn all_help(command: &mut Command) -> String {
    let own = command.render_long_help().to_string();
    command.get_subcommands_mut().fold(own, |text, subcommand| text + &all_help(subcommand))
}

#[test]
fn the_check_detects_a_bare_page() {
    assert_eq!(bare_pages("See docs/README.md for more."), ["docs/README.md"]);
    assert!(bare_pages("manual::page(\"docs/README.md\"), /usr/docs/README.md, !docs/**").is_empty());
}

#[test]
fn no_message_names_a_bare_page() {
    let mut found = Vec::new();
    for name in PRODUCT.iter().map(|(name, _)| *name).chain(["surehook_outbox", "surehook_webhook"]) {
        for file in files(&crate_directory(name).join("src"), "rs") {
            if EXEMPT.iter().any(|exempt| file.ends_with(exempt)) {
                continue;
            }
            let source = std::fs::read_to_string(&file).unwrap();
            let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
            found.extend(code.flat_map(bare_pages).map(|page| format!("{}: {page}", file.display())));
        }
    }
    assert!(found.is_empty(), "use surehook_core::manual::page for these: {found:#?}");
}

#[test]
fn no_help_names_a_bare_page() {
    let help = all_help(&mut Cli::command());
    assert!(help.contains("/docs/guides/apply.md"));
    assert_eq!(bare_pages(&help), [""; 0]);
}
