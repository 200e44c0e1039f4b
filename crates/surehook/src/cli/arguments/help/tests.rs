//! The help of every command.

use clap::error::ErrorKind;
use clap::{Command, CommandFactory as _};

use crate::cli::commands::Cli;

const SHORT_HELP_LINES_MAX: usize = 40;
/// Where a long option begins in its line. A short form comes before it.
const FLAG_COLUMN: usize = 6;

fn help(parser: &mut Command, path: &[&str], flag: &str) -> String {
    let error = parser.try_get_matches_from_mut([&["surehook"], path, &[flag]].concat()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{path:?}: {error}");
    error.render().to_string()
}

/// Checks the help of a command and of all commands below it.
fn check(parser: &mut Command, command: &Command, path: &[&str]) {
    let short = help(parser, path, "-h");
    assert!(short.lines().count() <= SHORT_HELP_LINES_MAX, "{path:?} -h is too long:\n{short}");
    let long = help(parser, path, "--help");
    assert!(command.has_subcommands() || long.contains("Example"), "{path:?} has no example:\n{long}");
    let options = command.get_arguments().filter(|option| !option.is_hide_set()).filter_map(clap::Arg::get_long);
    let is_listed = |name: &str| {
        let mut flags = long.lines().filter_map(|line| line.get(FLAG_COLUMN..)?.split([' ', '[']).next());
        flags.any(|flag| flag.strip_prefix("--") == Some(name))
    };
    for name in options {
        assert!(is_listed(name), "{path:?} --help lacks --{name}:\n{long}");
    }
    // Only the first page lists the global options, and the others refer to it.
    assert_eq!(is_listed("database-url"), path.is_empty(), "{path:?}:\n{long}");
    assert_eq!(long.contains("others; see surehook --help"), !path.is_empty(), "{path:?}:\n{long}");
    for child in command.get_subcommands() {
        let name = child.get_name();
        assert_eq!(long.contains(&format!("\n  {name}  ")), !child.is_hide_set(), "{name}:\n{long}");
        assert!(child.is_hide_set() || short.contains(&format!(" {name}")), "{name}:\n{short}");
        // `drill` passes its arguments to another program.
        if !child.is_hide_set() && name != "drill" {
            check(parser, child, &[path, &[name]].concat());
        }
    }
}

#[test]
fn each_short_help_fits_on_a_screen_and_each_long_help_is_complete() {
    let mut parser = super::lay_out(Cli::command()).term_width(100);
    check(&mut parser, &Cli::command(), &[]);
}
