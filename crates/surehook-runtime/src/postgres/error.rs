//! The error type of all database operations, and its classification.

use crate::error::error_chain;
use tokio_postgres::error::{DbError, Severity, SqlState};

/// A failed database operation.
#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    /// The connection URL is invalid.
    #[error("invalid database URL; expected postgres://user:password@host:5432/name")]
    Url(#[source] tokio_postgres::Error),
    /// No connection is available: PostgreSQL is unreachable or rejected the login, or the pool stayed exhausted.
    #[error("{0}")]
    Session(SessionError),
    /// A statement failed.
    #[error("PostgreSQL query failed{}", detail(.0))]
    Statement(#[from] tokio_postgres::Error),
    /// The database or its settings cannot be used.
    #[error("{0}")]
    Unsuitable(String),
    /// A transaction pooler was detected but not configured.
    #[error(
        "detected a pooler in transaction mode (such as PgBouncer), which breaks prepared statements; \
         configure the pooler mode, or connect to PostgreSQL directly"
    )]
    UnknownPooler,
    /// A migration that was applied differs from the one in this program.
    #[error(
        "the applied migration {component} {name} differs from this program's copy; use the version that applied it"
    )]
    MigrationChanged {
        /// Which set of migrations.
        component: String,
        /// Which migration.
        name: String,
    },
    /// The connection pool cannot be created.
    #[error("cannot create the connection pool")]
    Pool(#[from] deadpool_postgres::BuildError),
}

/// Why no connection is available. The message includes the causes.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SessionError {
    /// The server rejected the login, or the session could not be set up.
    #[error("cannot connect to PostgreSQL: {}", rejection(.0))]
    Rejected(tokio_postgres::Error),
    /// No server could be reached.
    #[error("cannot connect to PostgreSQL {reason}")]
    Unreachable {
        /// Which servers were tried, and why each failed.
        reason: String,
        /// The code of the first failure, such as `connection_refused`.
        code: Option<&'static str>,
    },
    /// No connection of the pool became free in time.
    #[error("cannot connect to PostgreSQL: all connections of the pool are busy")]
    PoolExhausted,
    /// The server did not respond in time.
    #[error("cannot connect to PostgreSQL: the server did not respond in time")]
    Timeout,
    /// The pool has been closed.
    #[error("cannot connect to PostgreSQL: the pool has been closed")]
    Closed,
}

fn rejection(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(error) => format!("{} ({})", error.message(), error.code().code()),
        None => error_chain(error),
    }
}

fn detail(error: &tokio_postgres::Error) -> String {
    let Some(db) = error.as_db_error() else { return String::new() };
    let message = format!(": {} ({})", db.message(), db.code().code());
    if indicates_pooler(db) {
        format!("{message}; the likely cause is an undeclared pooler in transaction mode")
    } else {
        message
    }
}

/// The errors that a prepared statement causes in the wrong server process: its name is unknown, is taken, or belongs
/// to another statement. PgBouncer reports its own failures as protocol violations too, but those are fatal.
fn indicates_pooler(error: &DbError) -> bool {
    let symptoms = [SqlState::INVALID_SQL_STATEMENT_NAME, SqlState::DUPLICATE_PSTATEMENT, SqlState::PROTOCOL_VIOLATION];
    symptoms.contains(error.code()) && error.parsed_severity() == Some(Severity::Error)
}

impl DatabaseError {
    /// What an operator should do, if the server's error has a known remedy.
    pub fn remedy(&self) -> Option<String> {
        super::error_advice::remedy(self.server_error()?)
    }

    pub(crate) fn server_error(&self) -> Option<&DbError> {
        match self {
            Self::Statement(error) | Self::Session(SessionError::Rejected(error)) => error.as_db_error(),
            _ => None,
        }
    }

    /// The SQLSTATE, if the server gave one.
    pub fn sqlstate(&self) -> Option<&str> {
        self.code().map(SqlState::code)
    }

    /// Whether the server rejected the statement's values, so that a retry cannot succeed.
    pub fn is_data_error(&self) -> bool {
        // A missing partition is also a violation, but of no named constraint, and is temporary.
        self.sqlstate()
            .is_some_and(|state| state.starts_with("22") || (state.starts_with("23") && self.constraint().is_some()))
    }

    /// The SQLSTATE as the driver's type.
    pub fn code(&self) -> Option<&SqlState> {
        match self {
            Self::Statement(error) | Self::Url(error) => error.code(),
            Self::Session(SessionError::Rejected(error)) => error.code(),
            _ => None,
        }
    }

    /// The name of the violated constraint.
    pub fn constraint(&self) -> Option<&str> {
        match self {
            Self::Statement(error) => error.as_db_error().and_then(|error| error.constraint()),
            _ => None,
        }
    }

    /// Whether the error indicates an undeclared transaction pooler. To fix it, pass [`super::pooler::Pooler::Transaction`] to
    /// `OutboxBuilder::pooler`, or connect to PostgreSQL directly.
    pub fn is_undeclared_pooler(&self) -> bool {
        match self {
            Self::UnknownPooler => true,
            Self::Statement(error) => error.as_db_error().is_some_and(indicates_pooler),
            _ => false,
        }
    }

    /// Whether the database was unavailable, so that the same call may succeed later.
    pub fn is_unavailable(&self) -> bool {
        match self {
            Self::Session(_) => true,
            Self::Statement(_) if self.is_undeclared_pooler() => false,
            Self::Statement(error) => match error.code() {
                None => true,
                Some(code) => matches!(&code.code()[..2], "57" | "08" | "53"),
            },
            _ => false,
        }
    }
}
