//! Prerequisites that a machine may lack. A test without its prerequisite is a named skip, and a failure in CI.
#![expect(clippy::disallowed_methods, reason = "reads the test environment")]

use std::io::Write as _;
use std::path::PathBuf;

/// Reports that the calling test cannot run because it `needs` something. The caller then returns.
///
/// The report bypasses the test harness's output capture, so that `./test` can count it.
///
/// # Panics
///
/// If the environment has `CI=true`.
pub fn skip(needs: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("unnamed test");
    assert!(!std::env::var("CI").is_ok_and(|ci| ci == "true"), "{test} needs {needs}, and CI=true allows no skips");
    let report = format!("\nSKIPPED {test}: needs {needs}\n");
    std::io::stderr().write_all(report.as_bytes()).expect("standard error is writable");
}

/// Whether all programs exist, on `PATH` or by absolute path. Otherwise the calling test is [skipped](skip).
#[must_use]
pub fn programs(names: &[&str]) -> bool {
    names.iter().find(|name| locate(name).is_none()).inspect(|name| skip(name)).is_none()
}

pub(crate) fn locate(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

/// Whether this process runs as root. Otherwise the calling test is [skipped](skip).
#[must_use]
pub fn root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        skip("root");
    }
    is_root
}
