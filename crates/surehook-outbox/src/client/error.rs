//! The error type of the high-level API.

use surehook_runtime::DatabaseError;
use surehook_runtime::postgres::pause::PauseState;

use crate::model::invalid_setting::{InvalidSetting, invalid};
use crate::store::endpoints::EndpointError;

/// An error from [`Outbox`](crate::Outbox), its builders or [`publish`](crate::publish).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An option is invalid. Nothing was changed.
    #[error(transparent)]
    Invalid(#[from] InvalidSetting),
    /// A payload cannot be represented as JSON.
    #[error("cannot serialize the event's payload as JSON")]
    Payload(#[source] serde_json::Error),
    /// PostgreSQL is unavailable or rejected a statement.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// No worker was started, because the database is a copy, such as a loaded dump, and has the original's endpoints.
    /// A staging environment can ignore this error, and run without a worker.
    #[error("{}", PauseState::Copy.problem().unwrap_or_default())]
    DatabaseIsCopy,
    /// Publishing in a sqlx transaction failed.
    #[cfg(feature = "sqlx")]
    #[error(transparent)]
    Sqlx(#[from] sqlx::Error),
}

impl Error {
    /// The SQLSTATE code, if PostgreSQL reported one, with either driver.
    pub fn sqlstate(&self) -> Option<&str> {
        match self {
            Self::Invalid(_) | Self::Payload(_) | Self::DatabaseIsCopy => None,
            Self::Database(error) => error.sqlstate(),
            #[cfg(feature = "sqlx")]
            Self::Sqlx(error) => {
                Some(error.as_database_error()?.try_downcast_ref::<sqlx::postgres::PgDatabaseError>()?.code())
            }
        }
    }

    pub(super) fn invalid(setting: &'static str, problem: impl ToString) -> Self {
        Self::Invalid(invalid(setting, problem.to_string()))
    }
}

impl From<EndpointError> for Error {
    fn from(error: EndpointError) -> Self {
        match error {
            EndpointError::Invalid(error) => Self::Invalid(error),
            EndpointError::Database(error) => Self::Database(error),
            EndpointError::NameTaken(_) | EndpointError::NotFound(_) => Self::invalid("name", error),
        }
    }
}
