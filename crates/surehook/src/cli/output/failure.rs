//! The error of a command: one line for the problem, and one for the next step.

use std::fmt::Display;
use std::process::ExitCode;

use surehook_app::AppError;
use surehook_capture::repository::hosted::HostingError;
use surehook_capture::repository::imported::ImportError;
use surehook_core::manual;
use surehook_outbox::store::endpoints::EndpointError;
use surehook_outbox::store::jobs::BackfillError;
use surehook_runtime::{DatabaseError, SettingsError};

/// A failed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CliError {
    /// The failure and its cause.
    pub problem: String,
    /// The next step.
    pub advice: String,
}

impl CliError {
    /// A problem and what to do about it, a sentence each.
    pub fn new(problem: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { problem: problem.into(), advice: advice.into() }
    }

    /// An unknown name. Suggests the closest of `names`, or lists them.
    pub fn unknown_name(noun: &str, name: &str, names: &[String], list_command: &str) -> Self {
        AppError::unknown_name(noun, name, names, list_command).into()
    }

    /// Prints both lines to standard error and gives the exit code.
    pub fn report(&self) -> ExitCode {
        super::print_to_stderr(&format!("error: {}", one_line(&self.problem)));
        if !self.advice.is_empty() {
            super::print_to_stderr(&super::suggestions::complete(&one_line(&self.advice)));
        }
        ExitCode::FAILURE
    }
}

impl From<AppError> for CliError {
    fn from(error: AppError) -> Self {
        Self::new(error.to_string(), error.hint.unwrap_or_default().to_string())
    }
}

/// Reports these errors in the same words as the API and the dashboard.
macro_rules! from_app_error {
    ($($error:ty),+) => {$(
        impl From<$error> for CliError {
            fn from(error: $error) -> Self {
                AppError::from(error).into()
            }
        }
    )+};
}
from_app_error!(BackfillError, DatabaseError, EndpointError, HostingError, ImportError);

impl From<SettingsError> for CliError {
    fn from(error: SettingsError) -> Self {
        let guide = manual::page("docs/guides/databases.md");
        Self::new(
            format!("Invalid database connection settings: {error}."),
            format!("Correct --database-url, SUREHOOK_DATABASE_URL, database.url or the PG* variables. See {guide}."),
        )
    }
}

fn one_line(text: &dyn Display) -> String {
    surehook_core::telemetry::terminal::escape(&text.to_string())
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use surehook_core::model::message::Setting;

    use crate::cli::commands::Cli;

    #[test]
    fn every_setting_has_its_flag() {
        let program = Cli::command();
        let nouns = ["endpoint", "repo", "forge"].map(|noun| program.find_subcommand(noun).unwrap());
        let commands = nouns.iter().flat_map(|noun| noun.get_subcommands());
        let options = commands.flat_map(clap::Command::get_arguments).filter_map(clap::Arg::get_long);
        let flags = Vec::from_iter(options.map(|name| format!("--{name}")));
        for setting in Setting::ALL {
            assert!(flags.iter().any(|flag| flag == setting.flag()), "{setting:?}");
        }
    }
}
