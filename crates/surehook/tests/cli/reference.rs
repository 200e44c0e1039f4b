//! Shell completions and man pages.

use std::process::{Command, Output};

use super::world::program;

/// Runs with settings that would make any other command fail.
fn unconfigured(arguments: &[&str]) -> Output {
    let settings = [
        ("SUREHOOK_CONFIG", "/dev/null/surehook.toml"),
        ("SUREHOOK_DATA", "/dev/null/data"),
        ("SUREHOOK_SERVER", "not a URL"),
    ];
    program().envs(settings).args(arguments).output().unwrap()
}

fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn every_shell_gets_the_visible_commands() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let script = stdout(unconfigured(&["completions", shell]));
        assert!(script.contains("allow-private") && !script.contains("receive-runner"), "{shell}");
    }
    assert_eq!(unconfigured(&["completions", "csh"]).status.code(), Some(2));
}

#[test]
fn bash_completes_a_subcommand() {
    let script = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&script, stdout(unconfigured(&["completions", "bash"]))).unwrap();
    let complete = r#". "$0"; COMP_WORDS=(surehook dlq dis) COMP_CWORD=2; _surehook surehook dis dlq; echo $COMPREPLY"#;
    assert_eq!(stdout(Command::new("bash").args(["-c", complete]).arg(script.path()).output().unwrap()), "dismiss\n");
}

#[test]
fn bash_completes_a_global_option_after_a_subcommand() {
    let script = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&script, stdout(unconfigured(&["completions", "bash"]))).unwrap();
    let complete =
        r#". "$0"; COMP_WORDS=(surehook dlq list --js) COMP_CWORD=3; _surehook surehook --js list; echo $COMPREPLY"#;
    assert_eq!(stdout(Command::new("bash").args(["-c", complete]).arg(script.path()).output().unwrap()), "--json\n");
}

#[test]
fn man_pages_cover_the_visible_commands() {
    let directory = tempfile::tempdir().unwrap();
    let pages = directory.path().join("man/man1");
    stdout(unconfigured(&["man-pages", pages.to_str().unwrap()]));
    let page = std::fs::read_to_string(pages.join("surehook-endpoint-add.1")).unwrap();
    assert!(page.contains(r"allow\-private") && page.contains("surehook(1)"), "{page}");
    assert!(!page.contains("SUREHOOK_DATA"), "the page repeats the global options");
    let page = std::fs::read_to_string(pages.join("surehook.1")).unwrap();
    assert!(page.contains("SUREHOOK_DATA"), "{page}");
    assert!(!page.contains("/dev/null/data"), "the page includes the environment of its build");
    let page = std::fs::read_to_string(pages.join("surehook-export.1")).unwrap();
    assert!(page.contains("/share/doc/surehook/docs/guides/apply.md"), "the page names its build's manual: {page}");
    assert!(!pages.join("surehook-ring.1").exists());

    let failed = unconfigured(&["man-pages", "/dev/null/man1"]);
    assert_eq!(failed.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&failed.stderr).contains("Cannot write man pages to /dev/null/man1"));
}
