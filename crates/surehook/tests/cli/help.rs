//! When the program prints its help, and what usage errors offer.

use super::world::program;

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
    let text = help(&["--reveal", "forge", "--data", "/dev/null/data", "add", "--json"], "--help");
    assert!(text.contains("others; see surehook --help"), "{text}");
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
