//! Charges the current request for the rows that it reads, while they arrive.
#![expect(clippy::disallowed_methods, reason = "it is a part of a session's calls into the driver")]

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryStreamExt as _};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row, RowStream, ToStatement};

use super::error::DatabaseError;
use crate::admission::{self, MemoryRefusal};

/// The outer error is the statement's. After a refusal the statement still completes, and its rows are discarded.
type MeteredRows<'a> = BoxFuture<'a, Result<Result<Vec<Row>, MemoryRefusal>, Error>>;
type Params<'a> = &'a [&'a (dyn ToSql + Sync)];
type TypedParams<'a> = &'a [(&'a (dyn ToSql + Sync), Type)];

/// The driver's `query` and `query_typed`, with charges.
pub(super) trait MeteredQueries {
    fn query_metered<'a, T>(&'a self, statement: &'a T, params: Params<'a>) -> MeteredRows<'a>
    where
        T: ?Sized + ToStatement + Sync;

    fn query_typed_metered<'a>(&'a self, sql: &'a str, params: TypedParams<'a>) -> MeteredRows<'a>;
}

impl MeteredQueries for Client {
    fn query_metered<'a, T>(&'a self, statement: &'a T, params: Params<'a>) -> MeteredRows<'a>
    where
        T: ?Sized + ToStatement + Sync,
    {
        collect(self.query_raw(statement, params.iter().copied()).boxed()).boxed()
    }

    fn query_typed_metered<'a>(&'a self, sql: &'a str, params: TypedParams<'a>) -> MeteredRows<'a> {
        collect(self.query_typed_raw(sql, params.iter().cloned()).boxed()).boxed()
    }
}

/// Charges for a single row. Its columns are not counted, because a request can read thousands of such rows in turn.
pub(super) async fn charge_row(row: Option<&Row>) -> Result<(), DatabaseError> {
    admission::charge(admission::cost(row.map_or(0, Row::raw_size_bytes), 0)).await.map_err(refused)
}

/// The request's account keeps the refusal, so this error needs no kind of its own.
pub fn refused(refusal: MemoryRefusal) -> DatabaseError {
    DatabaseError::Unsuitable(refusal.to_string())
}

async fn collect(started: BoxFuture<'_, Result<RowStream, Error>>) -> Result<Result<Vec<Row>, MemoryRefusal>, Error> {
    let mut stream = Box::pin(started.await?);
    let mut rows = Vec::new();
    while let Some(row) = stream.try_next().await? {
        if let Err(refusal) = admission::charge(admission::cost(row.raw_size_bytes(), row.len())).await {
            return Ok(Err(refusal));
        }
        rows.push(row);
    }
    Ok(Ok(rows))
}
