//! The error type of all database operations, and its classification.

use crate::error::error_chain;
use deadpool_postgres::{HookError, PoolError, TimeoutType};
use tokio_postgres::error::{DbError, Severity, SqlState};

/// What can go wrong between us and PostgreSQL.
#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    /// The connection URL cannot be read.
    #[error("the database URL cannot be read; it looks like postgres://user:password@host:5432/name")]
    Url(#[source] tokio_postgres::Error),
    /// No connection is available: PostgreSQL is unreachable or rejected the login, or the pool stayed exhausted.
    #[error("{}", connection_failure(.0))]
    Session(PoolError),
    /// A statement failed.
    #[error("PostgreSQL refused a statement{}", detail(.0))]
    Statement(#[from] tokio_postgres::Error),
    /// The database cannot serve as it is.
    #[error("{0}")]
    Unsuitable(String),
    /// A pooler in transaction mode stands before it, and nobody said so.
    #[error(
        "between this program and PostgreSQL stands a pooler that gives each transaction to another session (pgbouncer's \
         transaction mode), and nobody said so; prepared statements would go astray behind it"
    )]
    UnknownPooler,
    /// A migration that was applied differs from the one in this program.
    #[error(
        "the database has {component} {name} with another text than this program; it was made by another version of it"
    )]
    MigrationChanged {
        /// Which set of migrations.
        component: String,
        /// Which migration.
        name: String,
    },
    /// The pool cannot be made.
    #[error("the pool of database sessions cannot be made")]
    Pool(#[from] deadpool_postgres::BuildError),
}

/// Includes the causes. The pool's own messages speak of objects and hooks, so it is not exposed as the source.
fn connection_failure(error: &PoolError) -> String {
    let cause = match error {
        PoolError::PostCreateHook(HookError::Message(attempts)) => {
            return format!("cannot connect to PostgreSQL {attempts}");
        }
        PoolError::Backend(error) | PoolError::PostCreateHook(HookError::Backend(error)) => match error.as_db_error() {
            Some(error) => format!("{} ({})", error.message(), error.code().code()),
            None => error_chain(error),
        },
        PoolError::Timeout(TimeoutType::Wait) => "all connections of the pool are busy".into(),
        PoolError::Timeout(_) => "the server did not respond in time".into(),
        PoolError::Closed | PoolError::NoRuntimeSpecified => error.to_string(),
    };
    format!("cannot connect to PostgreSQL: {cause}")
}

fn detail(error: &tokio_postgres::Error) -> String {
    let Some(db) = error.as_db_error() else { return String::new() };
    let said = format!(": {} ({})", db.message(), db.code().code());
    if is_of_a_pooler(db) {
        format!("{said}; a pooler in transaction mode seems to stand before it, and nobody said so")
    } else {
        said
    }
}

/// What a prepared statement meets in a server process that is not the one in which it was prepared: nothing, its name in
/// use, or another statement of that name. (pgbouncer itself says "protocol violation" about everything, and then hangs up.)
fn is_of_a_pooler(error: &DbError) -> bool {
    let is_met = [SqlState::INVALID_SQL_STATEMENT_NAME, SqlState::DUPLICATE_PSTATEMENT, SqlState::PROTOCOL_VIOLATION];
    is_met.contains(error.code()) && error.parsed_severity() == Some(Severity::Error)
}

impl DatabaseError {
    /// What an operator should do, if the server's error has a known remedy.
    pub fn remedy(&self) -> Option<String> {
        super::remedy::remedy(self.server_error()?)
    }

    pub(crate) fn server_error(&self) -> Option<&DbError> {
        match self {
            Self::Statement(error) | Self::Session(PoolError::Backend(error)) => error.as_db_error(),
            _ => None,
        }
    }

    /// The SQLSTATE, if the server gave one.
    pub fn sqlstate(&self) -> Option<&str> {
        self.code().map(SqlState::code)
    }

    /// Whether the server refuses the values of a statement, so that saying it again would be in vain.
    pub fn is_about_values(&self) -> bool {
        // A missing partition is also a violation, but of no named constraint, and is temporary.
        self.sqlstate()
            .is_some_and(|state| state.starts_with("22") || (state.starts_with("23") && self.constraint().is_some()))
    }

    /// The same, as the driver names it.
    pub fn code(&self) -> Option<&SqlState> {
        match self {
            Self::Statement(error) | Self::Url(error) => error.code(),
            Self::Session(PoolError::Backend(error)) => error.code(),
            _ => None,
        }
    }

    /// The constraint that a statement would have broken.
    pub fn constraint(&self) -> Option<&str> {
        match self {
            Self::Statement(error) => error.as_db_error().and_then(|error| error.constraint()),
            _ => None,
        }
    }

    /// Whether it shows that a pooler in transaction mode stands before the database and nobody said so: then
    /// [`super::Database::connect_through`] with [`super::Pooler::Transaction`] is what works, or the address of PostgreSQL itself.
    pub fn is_of_an_unknown_pooler(&self) -> bool {
        match self {
            Self::UnknownPooler => true,
            Self::Statement(error) => error.as_db_error().is_some_and(is_of_a_pooler),
            _ => false,
        }
    }

    /// Whether the database was out of reach, as opposed to having refused what it was asked: the same call may succeed later.
    pub fn is_away(&self) -> bool {
        match self {
            Self::Session(_) => true,
            Self::Statement(_) if self.is_of_an_unknown_pooler() => false,
            Self::Statement(error) => match error.code() {
                None => true,
                Some(code) => matches!(&code.code()[..2], "57" | "08" | "53"),
            },
            _ => false,
        }
    }
}
