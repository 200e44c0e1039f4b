//! What a person is told when a command fails: one line what went wrong, one line what to do.

use std::fmt::Display;
use std::process::ExitCode;

use surehook_outbox::DatabaseError;
use surehook_outbox::store::endpoints::EndpointError;
use surehook_outbox::store::{ConnectionSettings, SettingsError};

use crate::app::AppError;
use crate::store::tokens::TokenError;

/// A failed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CliError {
    /// What went wrong.
    pub problem: String,
    /// What to do about it.
    pub advice: String,
}

impl CliError {
    /// A problem and what to do about it, a sentence each.
    pub fn new(problem: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { problem: problem.into(), advice: advice.into() }
    }

    /// A name that nobody has, with the one that was perhaps meant, or those that there are.
    pub fn unknown_name(noun: &str, name: &str, names: &[String], list_command: &str) -> Self {
        AppError::unknown_name(noun, name, names, list_command).into()
    }

    /// A database error, with the database and the role that it concerns.
    pub(super) fn of_database(error: DatabaseError, settings: &ConnectionSettings) -> Self {
        let is_from_server = error.sqlstate().is_some();
        let Self { problem, advice } = error.into();
        let role = format!("\"{}\"", settings.user().replace('"', "\"\""));
        Self::new(
            if is_from_server { format!("{settings}: {problem}") } else { problem },
            advice.replace("<role>", &role),
        )
    }

    /// Prints both lines to standard error and gives the exit code.
    pub fn report(&self) -> ExitCode {
        eprintln!("error: {}", one_line(&self.problem));
        if !self.advice.is_empty() {
            eprintln!("{}", super::suggestions::complete(&one_line(&self.advice)));
        }
        ExitCode::FAILURE
    }
}

impl From<AppError> for CliError {
    fn from(error: AppError) -> Self {
        Self::new(error.message, error.hint.unwrap_or_default())
    }
}

impl From<DatabaseError> for CliError {
    fn from(error: DatabaseError) -> Self {
        AppError::from(error).into()
    }
}

impl From<SettingsError> for CliError {
    fn from(error: SettingsError) -> Self {
        Self::new(
            format!("Invalid database connection settings: {error}."),
            "Correct --database-url, SUREHOOK_DATABASE_URL or the PG* variables. See docs/databases.md.",
        )
    }
}

impl From<EndpointError> for CliError {
    fn from(error: EndpointError) -> Self {
        match error {
            EndpointError::Database(error) => error.into(),
            EndpointError::Invalid(_) => Self::new(
                format!("The endpoint was not saved: {error}."),
                "Correct that setting; `surehook endpoint add --help` lists them all.",
            ),
            EndpointError::NameTaken(_) => Self::new(
                format!("The endpoint was not added: {error}."),
                "Choose another name, or change the existing one with `surehook endpoint set`.",
            ),
            EndpointError::NotFound(_) => Self::new(format!("{error}."), "List them with: surehook endpoint list"),
        }
    }
}

impl From<TokenError> for CliError {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::Database(error) => error.into(),
            error => Self::new(
                format!("The token was not made: {error}."),
                "For example: surehook token create --push team/app --note \"CI of team\"",
            ),
        }
    }
}

fn one_line(text: &dyn Display) -> String {
    crate::telemetry::terminal::escape(&text.to_string())
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
}
