//! External databases: connection settings compared with psql, publications, backups, and mistyped locations.

mod backup;
mod installation;
mod libpq;
mod publications;
mod server;
mod shared;
mod tls;

use std::process::Command;

/// Runs a command, checks its exit code, and returns its standard output and error.
#[track_caller]
fn exits(code: i32, command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{command:?}: {text}");
    text
}

#[track_caller]
fn assert_mentions(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing from: {text}");
    }
}
