//! Decides which configuration file applies to a command.
//!
//! A named file always applies. The system file describes one installation, and applies only to that one.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use surehook_core::config::document::Document;
use surehook_core::config::file::ConfigError;
use surehook_core::config::{NO_FILE, SYSTEM_DATA_DIR, SYSTEM_FILE, personal_installation};
use surehook_core::manual;

use crate::cli::commands::Command;
use crate::cli::commands::administer::key::KeyCommand;
use crate::cli::commands::history::event::EventCommand;
use crate::cli::globals::{Globals, Selection};
use crate::cli::output::{CliError, warn};

/// Whether the command has a use for a configuration. Others must work whatever state the file is in.
pub(super) fn is_configurable(globals: &Globals, command: &Command) -> bool {
    let is_typed = globals.config.is_some() && !globals.configuration.is_from_environment("config");
    match command {
        Command::Demo(_)
        | Command::Drill(_)
        | Command::Key(KeyCommand::Generate { .. })
        | Command::Event(EventCommand::Schema) => false,
        // The receiver has its own database and usually its own account.
        Command::Receive(_) => is_typed,
        Command::Migrate(args) if args.receiver => is_typed,
        _ => globals.server.is_none(),
    }
}

pub(super) fn select(globals: &Globals, command: &Command) -> Result<Selection, CliError> {
    let own_option = match command {
        Command::Serve(args) => args.config.as_deref(),
        Command::Worker(args) => args.config.as_deref(),
        _ => None,
    };
    let is_unset = |path: &Path| path.as_os_str().is_empty() && globals.configuration.is_from_environment("config");
    match own_option.or(globals.config.as_deref()).filter(|path| !is_unset(path)) {
        Some(path) if path == Path::new(NO_FILE) => Ok(Selection::None),
        Some(path) => Ok(Selection::Named(Document::read(path)?)),
        None => select_system_file(globals, command),
    }
}

/// The data directory of the system file. Its default is the same for the service account and for root.
pub(super) fn system_data_dir(document: &Document) -> PathBuf {
    document.data_dir().or_else(personal_installation).unwrap_or_else(|| SYSTEM_DATA_DIR.into())
}

fn select_system_file(globals: &Globals, command: &Command) -> Result<Selection, CliError> {
    // A dangling link or a directory that cannot be searched is not the same as no file.
    if let Err(error) = std::fs::symlink_metadata(SYSTEM_FILE)
        && matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
    {
        return Ok(Selection::None);
    }
    match Document::read(Path::new(SYSTEM_FILE)) {
        Ok(document) if selects_other_directory(globals, &system_data_dir(&document)) => {
            Ok(Selection::Ignored("it is for another data directory"))
        }
        Ok(document) if globals.data.is_none() && prefers_personal_installation(&document) => {
            Ok(Selection::Ignored("its data directory belongs to another account"))
        }
        Ok(document) => Ok(Selection::System(document)),
        Err(error) => ignore_unreadable(globals, command, &error),
    }
}

/// A user who cannot use the service's data directory keeps the installation that they already have.
fn prefers_personal_installation(document: &Document) -> bool {
    access(system_data_dir(document), Access::WRITE_OK) == Err(Errno::ACCESS) && fall_back_to_personal_installation()
}

/// Returns whether there is one, and warns if so.
fn fall_back_to_personal_installation() -> bool {
    let Some(directory) = personal_installation() else { return false };
    warn(&format!("this account cannot use {SYSTEM_FILE}; using your own installation in {}.", directory.display()));
    true
}

/// Continues only if something else identifies the installation. The defaults would create a second, empty one.
fn ignore_unreadable(globals: &Globals, command: &Command, error: &ConfigError) -> Result<Selection, CliError> {
    let ignored = Selection::Ignored("it cannot be read");
    if selects_other_directory(globals, Path::new(SYSTEM_DATA_DIR)) {
        return Ok(ignored);
    }
    if globals.data.is_none() && !matches!(command, Command::Config(_)) {
        if globals.database_url.is_some() && !matches!(command, Command::Serve(_)) {
            return Ok(ignored);
        }
        if fall_back_to_personal_installation() {
            return Ok(ignored);
        }
    }
    Err(CliError::new(
        format!("{error}."),
        "Run the command as the service account (sudo -u surehook), or use --server. For a separate installation, \
         pass --data DIR or --config /dev/null.",
    ))
}

fn selects_other_directory(globals: &Globals, directory: &Path) -> bool {
    let resolve = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    globals.data.as_deref().is_some_and(|data| resolve(data) != resolve(directory))
}

impl From<ConfigError> for CliError {
    fn from(error: ConfigError) -> Self {
        let advice = match error {
            ConfigError::Read { .. } => "Check the file, and --config or SUREHOOK_CONFIG.".to_owned(),
            ConfigError::Wrong { .. } => {
                format!("See {} for all settings.", manual::page("docs/reference/configuration.md"))
            }
        };
        Self::new(format!("{error}."), advice)
    }
}
