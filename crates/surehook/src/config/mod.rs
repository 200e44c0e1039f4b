//! Settings from defaults, the configuration file and the environment. Only this module and the `env` attributes of
//! command-line options read the environment.
#![expect(clippy::disallowed_methods, reason = "only this module reads the environment")]

pub mod file;
pub(crate) mod input;
pub(crate) mod network;
pub(crate) mod urls;
mod watchdog;

use std::path::PathBuf;

/// The default data directory: `$XDG_DATA_HOME/surehook` or `~/.local/share/surehook`. For root it is
/// `/var/lib/surehook`, because PostgreSQL's account cannot access root's home.
pub fn default_data_dir() -> PathBuf {
    let system = PathBuf::from("/var/lib/surehook");
    if rustix::process::geteuid().is_root() {
        return system;
    }
    // The XDG base directory specification: a relative path is to be ignored.
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    match (absolute("XDG_DATA_HOME"), absolute("HOME")) {
        (Some(data), _) => data.join("surehook"),
        (None, Some(home)) => home.join(".local/share/surehook"),
        (None, None) => system,
    }
}

/// The host name.
pub fn node_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The log filter in `SUREHOOK_LOG`.
pub fn log_filter() -> Option<String> {
    std::env::var("SUREHOOK_LOG").ok().filter(|text| !text.is_empty())
}

/// The token for `--server` in `SUREHOOK_TOKEN`. It has no option, because other users can read the process list.
pub(crate) fn server_token() -> Option<secrecy::SecretString> {
    std::env::var("SUREHOOK_TOKEN").ok().filter(|text| !text.is_empty()).map(Into::into)
}

/// The directory in which tests arm crash points. The variable has no `SUREHOOK_` prefix, so build runners inherit it.
#[cfg(feature = "crash-points")]
pub fn crash_points() -> Option<PathBuf> {
    std::env::var_os("CRASH_POINTS").map(PathBuf::from)
}

/// The user's `PATH`, or a default.
pub fn search_path() -> std::ffi::OsString {
    std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into())
}

/// The git program to run: `SUREHOOK_GIT`, else `configured` unless it is empty, else `git`.
pub(crate) fn git_program(configured: &str) -> PathBuf {
    let choices = [std::env::var_os("SUREHOOK_GIT").unwrap_or_default(), configured.into()];
    let program = PathBuf::from(choices.into_iter().find(|choice| !choice.is_empty()).unwrap_or_else(|| "git".into()));
    // git starts in `/`, so a relative path is resolved here. A bare name is looked up in `PATH`.
    if program.components().count() > 1 { std::path::absolute(&program).unwrap_or(program) } else { program }
}

/// `PATH` for git and its hooks: that of this process, then the system directories.
///
/// Relative entries are dropped, because hooks run inside the repository.
pub(crate) fn git_search_path() -> std::ffi::OsString {
    const SYSTEM: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    let inherited = search_path();
    let directories = std::env::split_paths(&inherited).chain(std::env::split_paths(SYSTEM));
    std::env::join_paths(directories.filter(|directory| directory.is_absolute())).unwrap_or_else(|_| SYSTEM.into())
}
