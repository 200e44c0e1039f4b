//! Reads the Git configuration that applies when an account updates a repository: the system's, the account's and the
//! repository's, with their includes. Blocking.
//!
//! Settings that only the pushing process has are invisible: its `-c` options, its variables, and a forge's own file.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use gix::config::file::{Metadata, includes, init};
use gix::config::path::interpolate;
use gix::config::{File, Source};

use crate::owner::{Owner, Relation};

/// The later ones override the earlier ones.
const SOURCES: [Source; 5] = [Source::System, Source::Git, Source::User, Source::Local, Source::Worktree];
/// Larger files are not read.
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The refs for which Git creates reflogs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LoggedRefs {
    #[default]
    None,
    Branches,
    All,
}

impl LoggedRefs {
    /// `None` if `core.logAllRefUpdates` is not set.
    pub(crate) fn of(config: &File) -> Option<Self> {
        const KEY: &str = "core.logAllRefUpdates";
        match config.boolean(KEY) {
            Ok(is_set) => is_set.map(|is_on| if is_on { Self::Branches } else { Self::None }),
            Err(_) if config.string(KEY)?.eq_ignore_ascii_case(b"always") => Some(Self::All),
            Err(_) => Some(Self::None),
        }
    }
}

/// The settings that decide whether an account's ref updates leave a trace.
#[derive(Default)]
pub(crate) struct AccountConfig {
    /// `core.hooksPath`, which can be relative to the repository.
    pub(crate) hooks_path: Option<PathBuf>,
    pub(crate) logged: LoggedRefs,
}

impl AccountConfig {
    /// One for the account's home directory and, if this process runs as the account, one for its environment.
    pub(crate) fn all_of(account: Owner, git_dir: &Path) -> Vec<Self> {
        let home = account.home().map(OsString::from);
        let read_at_home = || Self::read(git_dir, &mut |name| home.clone().filter(|_| name == "HOME"));

        match account.relation() {
            Relation::Same => vec![read_at_home(), Self::read(git_dir, &mut surehook_core::config::git_variable)],
            // The account chooses the included files, so root must not read them.
            Relation::Root => vec![account.act(|| Ok(read_at_home())).unwrap_or_default()],
            Relation::Stranger => vec![read_at_home()],
        }
    }

    /// Leaves out the files that it cannot read or parse.
    fn read(git_dir: &Path, variable: &mut dyn FnMut(&str) -> Option<OsString>) -> Self {
        let home = variable("HOME").map(PathBuf::from);
        let paths = interpolate::Context { home_dir: home.as_deref(), ..interpolate::Context::default() };
        let conditions = includes::conditional::Context { git_dir: Some(git_dir), branch_name: None };
        let options = init::Options { includes: includes::Options::follow(paths, conditions), ..Default::default() };

        let mut config = Self::default();
        for source in SOURCES {
            let Some(path) = source.storage_location(variable).map(|path| git_dir.join(path)) else { continue };
            if !fs::metadata(&path).is_ok_and(|file| file.is_file() && file.len() <= FILE_BYTES_MAX) {
                continue;
            }
            let Ok(Some(file)) = File::from_paths_metadata([Metadata::from(source).at(path)], options) else {
                continue;
            };

            if let Some(hooks_path) = file.path("core.hooksPath") {
                // A path that cannot be expanded still replaces `hooks`.
                config.hooks_path = Some(hooks_path.interpolate(paths).unwrap_or_default());
            }
            config.logged = LoggedRefs::of(&file).unwrap_or(config.logged);
        }
        config
    }
}
