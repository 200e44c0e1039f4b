//! Runs declared SQL, and reads its rows. The methods here accept only declared statements, which a test prepares against the schema.
//! Those of [`Sql`] accept any text, and are for applications.
//!
//! The SQL is plain text for tokio-postgres. The checked macros of sqlx would need a database for each build, and an
//! ORM would hide `LATERAL` and `SKIP LOCKED`. The test does not check the Rust types of parameters, or the names by
//! which a row is read; the tests of each feature do.
#![expect(clippy::disallowed_methods, reason = "declared statements reach the driver here")]

use std::future::Future;

use tokio_postgres::Row;
use tokio_postgres::types::FromSqlOwned;

use super::error::DatabaseError;
use super::session::{self, Params, Sql};
use crate::statements::Statement;

/// Runs declared statements on a session, a transaction or a client.
pub trait RunStatement: Sql {
    /// Returns all rows.
    fn fetch_all(
        &self,
        statement: &Statement,
        params: Params<'_>,
    ) -> impl Future<Output = Result<Vec<Row>, DatabaseError>> + Send {
        self.query(statement.text(), params)
    }

    /// Returns exactly one row, or fails.
    fn fetch_one(
        &self,
        statement: &Statement,
        params: Params<'_>,
    ) -> impl Future<Output = Result<Row, DatabaseError>> + Send {
        self.query_one(statement.text(), params)
    }

    /// Returns at most one row, or fails.
    fn fetch_optional(
        &self,
        statement: &Statement,
        params: Params<'_>,
    ) -> impl Future<Output = Result<Option<Row>, DatabaseError>> + Send {
        self.query_opt(statement.text(), params)
    }

    /// Returns the first column of exactly one row, or fails.
    fn fetch_value<T: FromSqlOwned>(
        &self,
        statement: &Statement,
        params: Params<'_>,
    ) -> impl Future<Output = Result<T, DatabaseError>> + Send {
        async move { Ok(self.fetch_one(statement, params).await?.try_get(0)?) }
    }

    /// Returns the first column of at most one row, or fails.
    fn fetch_optional_value<T: FromSqlOwned>(
        &self,
        statement: &Statement,
        params: Params<'_>,
    ) -> impl Future<Output = Result<Option<T>, DatabaseError>> + Send {
        async move { Ok(self.fetch_optional(statement, params).await?.map(|row| row.try_get(0)).transpose()?) }
    }

    /// Returns the first column of every row.
    fn fetch_column<T: FromSqlOwned, All: FromIterator<T>>(
        &self,
        statement: &Statement,
        params: Params<'_>,
    ) -> impl Future<Output = Result<All, DatabaseError>> + Send {
        async move { self.fetch_all(statement, params).await?.iter().map(|row| Ok(row.try_get(0)?)).collect() }
    }

    /// Returns the first two columns of every row.
    fn fetch_pairs<A: FromSqlOwned, B: FromSqlOwned, All: FromIterator<(A, B)>>(
        &self,
        statement: &Statement,
        params: Params<'_>,
    ) -> impl Future<Output = Result<All, DatabaseError>> + Send {
        let pair = |row: &Row| Ok((row.try_get(0)?, row.try_get(1)?));
        async move { self.fetch_all(statement, params).await?.iter().map(pair).collect() }
    }

    /// Returns the number of affected rows.
    fn run(
        &self,
        statement: &Statement,
        params: Params<'_>,
    ) -> impl Future<Output = Result<u64, DatabaseError>> + Send {
        self.execute(statement.text(), params)
    }

    /// Runs commands without parameters, separated by semicolons, in one message.
    fn run_batch(&self, statement: &Statement) -> impl Future<Output = Result<(), DatabaseError>> + Send {
        async move { session::batch_execute(self, statement.text()).await }
    }
}

impl<Connection: Sql> RunStatement for Connection {}

/// Builds a struct from a row. Each listed field is read from the column of the same name, and an error is returned
/// with `?`. Any other fields follow a semicolon, as in a struct expression.
#[macro_export]
macro_rules! read_row {
    ($row:ident => $($name:ident)::+ { $($column:ident),+ $(,)? $(; $($other_fields:tt)+)? }) => {
        $($name)::+ { $($column: $row.try_get(stringify!($column))?,)+ $($($other_fields)+)? }
    };
}
