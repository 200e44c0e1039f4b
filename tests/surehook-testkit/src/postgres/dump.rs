//! Copies a database with the `pg_dump` and `psql` of the tests' server.

use std::process::Command;

use super::cluster::find_binaries;

/// The output of `pg_dump` with these options, as SQL. It shows a `bytea` in hexadecimal.
pub fn dump(url: &str, options: &[&str]) -> String {
    run("pg_dump", url, options)
}

/// Runs a script such as the result of [`dump`].
pub fn load(url: &str, script: &str) {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(file.path(), script).expect("the script is written");
    let file = format!("--file={}", file.path().display());
    run("psql", url, &["--no-psqlrc", "--single-transaction", "--set=ON_ERROR_STOP=on", &file]);
}

fn run(program: &str, url: &str, options: &[&str]) -> String {
    let output = Command::new(find_binaries().join(program)).args(["--dbname", url]).args(options).output();
    let output = output.expect("the program starts");
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
