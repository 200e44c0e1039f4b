//! Checks the options that select something, in every command that has them.

use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory as _};

use crate::cli::commands::Cli;

/// The others name a record, such as a repository, whose lookup fails for an empty name.
const SELECTING: [&str; 10] =
    ["action", "aggregate", "branch", "event-type", "expect-status", "include", "path", "ref", "tag", "target"];

/// Returns the number of options that it has checked.
fn assert_refuses_empty_values(command: &Command) -> usize {
    let mut checked = 0;
    for option in command.get_arguments() {
        let Some(flag) = option.get_long().filter(|flag| SELECTING.contains(flag)) else { continue };
        let alone = Arg::new("option").long("option").value_parser(option.get_value_parser().clone());
        let result = Command::new("test").arg(alone).try_get_matches_from(["test", "--option="]);
        let kind = result.err().map(|error| error.kind());
        assert_eq!(kind, Some(ErrorKind::ValueValidation), "{} --{flag}", command.get_name());
        checked += 1;
    }
    checked + command.get_subcommands().map(assert_refuses_empty_values).sum::<usize>()
}

#[test]
fn no_option_that_selects_something_takes_an_empty_value() {
    assert!(assert_refuses_empty_values(&Cli::command()) > SELECTING.len());
}
