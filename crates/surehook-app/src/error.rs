//! The error of every use case.

use surehook_outbox::store::ConnectionSettings;
use surehook_outbox::{DatabaseError, error_chain};

/// Why a use case failed, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct AppError {
    pub kind: ErrorKind,
    /// What failed and why, as a sentence.
    pub message: String,
    /// The next step, as a sentence.
    pub hint: Option<String>,
}

/// The classes of failure that callers treat differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    NotFound,
    /// The request is valid, but not in the current state.
    Conflict,
    Invalid,
    /// The caller has no valid token.
    Unauthenticated,
    Forbidden,
    /// The database or the storage cannot be used. The same request may succeed later.
    Unavailable,
}

/// More names than this are not listed in a hint.
const NAMES_LISTED_MAX: usize = 10;

impl AppError {
    pub fn not_found(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::NotFound, message: message.into(), hint: None }
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Conflict, message: message.into(), hint: None }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Invalid, message: message.into(), hint: None }
    }

    pub fn unauthenticated(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Unauthenticated, message: message.into(), hint: None }
    }

    pub fn forbidden(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Forbidden, message: message.into(), hint: None }
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Unavailable, message: message.into(), hint: None }
    }

    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// A database error that names the database and the role concerned.
    pub(crate) fn of_database(error: DatabaseError, settings: &ConnectionSettings) -> Self {
        let is_from_server = error.sqlstate().is_some();
        let Self { kind, message, hint } = error.into();
        let role = format!("\"{}\"", settings.user().replace('"', "\"\""));
        let message = if is_from_server { format!("{settings}: {message}") } else { message };
        Self { kind, message, hint: hint.map(|hint| hint.replace("<role>", &role)) }
    }

    /// No `noun` has this name. The hint suggests the closest of `names`, or lists them.
    pub fn unknown_name(noun: &str, name: &str, names: &[String], list_command: &str) -> Self {
        // Comparing costs the product of the lengths, and `name` can be as long as a request.
        let comparable = names.iter().filter(|known| name.len() <= 2 * known.len() + 2);
        let closest = comparable.map(|known| (strsim::levenshtein(name, known), known)).min();
        let hint = match closest {
            Some((edits, known)) if edits <= 1 + name.chars().count() / 3 => format!("Did you mean {known}?"),
            _ if names.is_empty() => format!("There is no {noun} yet."),
            _ if names.len() <= NAMES_LISTED_MAX => format!("Available: {}.", names.join(", ")),
            _ => format!("List them with: {list_command}"),
        };
        Self::not_found(format!("There is no {noun} named {name}.")).hint(hint)
    }
}

impl From<getrandom::Error> for AppError {
    fn from(error: getrandom::Error) -> Self {
        Self::unavailable(format!("Cannot generate a secret: {error}."))
    }
}

impl From<DatabaseError> for AppError {
    fn from(error: DatabaseError) -> Self {
        if let Some(remedy) = error.remedy() {
            return Self::unavailable(error.to_string()).hint(remedy);
        }
        if error.is_data_error() {
            return Self::invalid(error.to_string()).hint("Correct the value and try again.");
        }
        let hint = match &error {
            DatabaseError::Url(_) => "Correct --database-url or SUREHOOK_DATABASE_URL.",
            DatabaseError::MigrationChanged { .. } => "Use the build that created this database, or another database.",
            DatabaseError::Unsuitable(_) => "Correct that, and try again.",
            error if error.is_undeclared_pooler() => {
                "Pass --pooler transaction (or set SUREHOOK_POOLER=transaction, or pooler = \"transaction\" under [database] in \
                 the configuration file), or connect to PostgreSQL directly."
            }
            error if error.is_unavailable() => {
                "Check that PostgreSQL is running, and check --database-url and the PG* variables. See docs/guides/databases.md."
            }
            _ => "Try again. If the error persists, report it together with PostgreSQL's log.",
        };
        Self::unavailable(error_chain(&error)).hint(hint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closest_name_is_suggested() {
        let names = ["jenkins".to_owned(), "buildkite".to_owned()];
        let hint = |name| AppError::unknown_name("endpoint", name, &names, "surehook endpoint list").hint.unwrap();
        assert_eq!(hint("jenkisn"), "Did you mean jenkins?");
        assert_eq!(hint("zzz"), "Available: jenkins, buildkite.");
    }
}
