//! Runs a read query under explicit planner settings, so that its plan does not depend on earlier calls.

use tokio_postgres::Row;

use super::database::Database;
use super::error::DatabaseError;
use super::session::{Params, Transaction};
use super::sql::RunStatement as _;
use crate::statement;
use crate::statements::Statement;

/// The settings of [`Plan::Indexed`], for one transaction.
pub(super) const INDEXED_SETTINGS: &str = "
    SET LOCAL plan_cache_mode = force_generic_plan; SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off;
    SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; SET LOCAL max_parallel_workers_per_gather = 0";

/// How a query is planned.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Plan {
    /// Once, with index scans and nested loops. Planning for every partition would take longer than the query.
    Indexed,
    /// For each call, so that unused conditions are dropped and the most selective index is used.
    Custom,
}

impl Plan {
    /// Runs a query in its own transaction and returns all rows.
    #[expect(clippy::disallowed_methods, reason = "applications pass their own SQL")]
    pub async fn query(self, database: &Database, sql: &str, params: Params<'_>) -> Result<Vec<Row>, DatabaseError> {
        let mut session = database.session().await?;
        let transaction = session.transaction().await?;
        transaction.run_batch(self.settings()).await?;
        let rows = transaction.query(sql, params).await?;
        transaction.commit().await?;
        Ok(rows)
    }

    /// The commands that configure the planner for the rest of a transaction.
    pub fn settings(self) -> &'static Statement {
        statement!(PLAN_INDEXED = INDEXED_SETTINGS);
        statement!(
            PLAN_CUSTOM = "
            SET LOCAL plan_cache_mode = force_custom_plan; SET LOCAL enable_seqscan = off;
            SET LOCAL enable_bitmapscan = on"
        );
        match self {
            Self::Indexed => &PLAN_INDEXED,
            Self::Custom => &PLAN_CUSTOM,
        }
    }
}

/// [`Plan::query`] for a declared statement.
#[expect(clippy::disallowed_methods, reason = "the statement is declared")]
pub async fn fetch_planned(
    plan: Plan,
    database: &Database,
    statement: &Statement,
    params: Params<'_>,
) -> Result<Vec<Row>, DatabaseError> {
    plan.query(database, statement.text(), params).await
}

/// Call before a statement that covers every partition: compiling its plan takes longer than running it.
pub async fn disable_jit(transaction: &Transaction<'_>) -> Result<(), DatabaseError> {
    statement!(DISABLE_JIT = "SET LOCAL jit = off");
    transaction.run_batch(&DISABLE_JIT).await
}
