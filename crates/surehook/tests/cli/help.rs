//! The help of every command, and what usage errors offer.

use clap::{Command, CommandFactory as _};
use surehook::cli::Cli;

use super::world::program;

const SHORT_HELP_LINES_MAX: usize = 40;
/// Where a long option begins in its line. A short form comes before it.
const FLAG_COLUMN: usize = 6;

fn help(path: &[&str], flag: &str) -> String {
    let output = program().env("COLUMNS", "100").args(path).arg(flag).output().unwrap();
    assert!(output.status.success(), "{path:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn usage_error(command: &mut std::process::Command) -> String {
    let output = command.env("COLUMNS", "100").output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{command:?}");
    assert!(output.stdout.is_empty(), "{command:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Checks the help of a command and of all commands below it.
fn check(command: &Command, path: &[&str]) {
    let short = help(path, "-h");
    assert!(short.lines().count() <= SHORT_HELP_LINES_MAX, "{path:?} -h is too long:\n{short}");
    let long = help(path, "--help");
    let options = command.get_arguments().filter(|option| !option.is_hide_set()).filter_map(clap::Arg::get_long);
    let is_listed = |name: &str| {
        let mut flags = long.lines().filter_map(|line| line.get(FLAG_COLUMN..)?.split(' ').next());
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
            check(child, &[path, &[name]].concat());
        }
    }
}

#[test]
fn the_short_help_fits_on_a_screen_and_the_long_help_is_complete() {
    check(&Cli::command(), &[]);
}

#[test]
fn a_missing_command_prints_the_help() {
    for path in [&[][..], &["repo"], &["endpoint"]] {
        let expected = help(path, "-h");
        assert_eq!(usage_error(program().env_remove("SUREHOOK_CONFIG").args(path)), expected);
        assert_eq!(usage_error(program().env("SUREHOOK_DATA", "/dev/null/data").args(path)), expected);
        assert_eq!(usage_error(program().args(path).arg("--json")), expected);
    }
}

#[test]
fn global_options_parse_at_every_level_although_the_help_omits_them() {
    help(&["--reveal", "forge", "--data", "/dev/null/data", "add", "--json"], "--help");
}

#[test]
fn a_usage_error_has_a_hint_and_no_credentials() {
    let error = usage_error(program().args(["--json", "endpoint", "add", "ci", "https://bot:hunter2@ci.test/"]));
    assert!(error.contains("tip: pass the URL with --url") && !error.contains("hunter2"), "{error}");
}

#[test]
fn errors_offer_only_visible_commands() {
    let misspelled = usage_error(program().arg("receive-runer"));
    assert!(misspelled.contains("'receive'") && !misspelled.contains("receive-runner"), "{misspelled}");
    for arguments in [&["rin"][..], &["--json", "--"]] {
        let error = usage_error(program().args(arguments));
        assert!(!error.split(|c: char| !c.is_alphabetic()).any(|word| word == "ring"), "{error}");
    }
}
