//! Asks Git for the settings that decide whether an account's ref updates leave a trace. Blocking.
//!
//! Settings that only the pushing process has are invisible: its `-c` options, its variables, and a forge's own file.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use gix::bstr::{BStr, ByteSlice as _};
use gix::config::path::interpolate;
use gix::config::{Boolean, File, Source};
use surehook_core::config::git_variable;

use crate::command::{Git, GitError, GitSettings};
use crate::owner::{Owner, Relation};

/// Git prints keys in lowercase.
const HOOKS_KEY: &str = "core.hookspath";
const LOG_KEY: &str = "core.logallrefupdates";
const KEYS_PATTERN: &str = r"^core\.(hookspath|logallrefupdates)$";
/// The variables with which Git finds the files of the system and the account.
const FILE_VARIABLES: [&str; 5] =
    ["HOME", "XDG_CONFIG_HOME", "GIT_CONFIG_GLOBAL", "GIT_CONFIG_SYSTEM", "GIT_CONFIG_NOSYSTEM"];
/// An included file can be a pipe that nobody writes to.
const READ_TIME_MAX: Duration = Duration::from_secs(10);
const ENTRIES_BYTES_MAX: u64 = 1024 * 1024;

type Variables = Vec<(&'static str, OsString)>;

/// The refs for which Git creates reflogs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoggedRefs {
    #[default]
    None,
    Branches,
    All,
}

impl LoggedRefs {
    /// A key without a value is true.
    fn parse(value: Option<&BStr>) -> Self {
        match value {
            Some(value) if value.eq_ignore_ascii_case(b"always") => Self::All,
            Some(value) if !Boolean::try_from(value).is_ok_and(bool::from) => Self::None,
            _ => Self::Branches,
        }
    }
}

/// The settings that apply when an account updates a repository.
#[derive(Default)]
pub struct AccountConfig {
    /// `core.hooksPath`, which can be relative to the repository.
    pub hooks_path: Option<PathBuf>,
    /// `None` if `core.logAllRefUpdates` is not set.
    pub logged: Option<LoggedRefs>,
}

impl AccountConfig {
    /// What the repository and its included files set, which overrides the settings of every account.
    pub fn of_repository(git_dir: &Path) -> Result<Self, GitError> {
        // Each scan asks this of every repository, and most have one file that sets no path.
        if let Some(file) = own_file(git_dir)
            && !refers_to_other_files(&file)
            && file.string(HOOKS_KEY).is_none()
        {
            let logged = match file.boolean(LOG_KEY) {
                Ok(is_set) => is_set.map(|is_on| if is_on { LoggedRefs::Branches } else { LoggedRefs::None }),
                Err(_) => file.string(LOG_KEY).map(|value| LoggedRefs::parse(Some(value.as_bstr()))),
            };
            return Ok(Self { hooks_path: None, logged });
        }

        let owner = Owner::of(git_dir).map_err(GitError::Run)?;
        let mut variables = at_home(owner);
        variables.extend([("GIT_CONFIG_NOSYSTEM", "true".into()), ("GIT_CONFIG_GLOBAL", "/dev/null".into())]);
        Self::read(owner, git_dir, &variables)
    }

    /// One for the account's home directory and, if this process runs as the account, one for its environment.
    pub(crate) fn all_of(account: Owner, git_dir: &Path) -> Result<Vec<Self>, GitError> {
        let mut environments = vec![at_home(account)];
        if account.relation() == Relation::Same {
            environments.push(FILE_VARIABLES.iter().filter_map(|name| Some((*name, git_variable(name)?))).collect());
            environments.dedup();
        }
        environments.iter().map(|variables| Self::read(account, git_dir, variables)).collect()
    }

    /// Whether Git creates reflogs for branches.
    pub fn has_reflogs(&self) -> bool {
        self.logged > Some(LoggedRefs::None)
    }

    fn read(account: Owner, git_dir: &Path, variables: &Variables) -> Result<Self, GitError> {
        let entries = list_entries(account, git_dir, variables)?;

        let home_dir = variables.iter().find(|(name, _)| *name == "HOME").map(|(_, home)| Path::new(home));
        let paths = interpolate::Context { home_dir, ..interpolate::Context::default() };

        // The last value of a key counts.
        let mut config = Self::default();
        for entry in entries.split_str("\0") {
            let (key, value) = entry.split_once_str("\n").map_or((entry, None), |(key, value)| (key, Some(value)));
            if key == LOG_KEY.as_bytes() {
                config.logged = Some(LoggedRefs::parse(value.map(BStr::new)));
            } else if key == HOOKS_KEY.as_bytes() {
                // A path that cannot be expanded still replaces `hooks`.
                let path = gix::config::Path::from(BStr::new(value.unwrap_or_default()));
                config.hooks_path = Some(path.interpolate(paths).unwrap_or_default());
            }
        }
        Ok(config)
    }
}

/// The file `config` of a repository, without the files that it includes.
pub(crate) fn own_file(git_dir: &Path) -> Option<File> {
    let path = git_dir.join("config");
    if !path.is_file() {
        return None;
    }
    File::from_path_no_includes(path, Source::Local).ok()
}

/// Whether another file can override the values in this one.
pub(crate) fn refers_to_other_files(file: &File) -> bool {
    let has_section = |name: &str| file.sections_by_name(name).is_some();
    has_section("include") || has_section("includeIf") || file.string("extensions.worktreeConfig").is_some()
}

/// Each value of the two keys, as `git config --null` prints it.
fn list_entries(account: Owner, git_dir: &Path, variables: &Variables) -> Result<Vec<u8>, GitError> {
    // The account chooses the included files, so root must not read them.
    let mut command = Git::new(GitSettings::default()).acting_as(account).command(Some(git_dir), &[]);
    command.envs(variables.iter().cloned()).env("GIT_DIR", git_dir);
    command.args(["config", "--null", "--get-regexp", KEYS_PATTERN]).stdin(Stdio::null());

    // The limits need a runtime, and the calling thread may belong to another one.
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(GitError::Run)?;
        runtime.block_on(Git::finish_within("config", command, READ_TIME_MAX, ENTRIES_BYTES_MAX))
    };
    match std::thread::scope(|scope| scope.spawn(run).join()) {
        // Neither key is set.
        Ok(Err(GitError::Failed { status, .. })) if status.code() == Some(1) => Ok(Vec::new()),
        Ok(output) => output,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

fn at_home(account: Owner) -> Variables {
    Vec::from_iter(account.home().map(|home| ("HOME", home.into())))
}
