//! Groups unresolved dead letters by endpoint and cause.

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use crate::store::{Database, DatabaseError, Plan};

/// The dead letters of one endpoint that failed in the same way.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CauseCount {
    /// The endpoint.
    pub endpoint_id: Uuid,
    /// The endpoint's name.
    pub endpoint_name: String,
    /// The value of `outbox_dlq.cause`.
    pub cause: String,
    /// The number of dead letters.
    pub letters: i64,
    /// The delivery that failed last.
    pub newest_id: Uuid,
    /// When it failed.
    pub newest_at: Timestamp,
}

/// Counts the dead letters in the state `dead`, largest group first.
pub async fn count_by_cause(database: &Database) -> Result<Vec<CauseCount>, DatabaseError> {
    // With equalities, the planner could scan all dead letters by time to find the newest of a group.
    let sql = "SELECT g.*, newest.delivery_id, newest.failed_at, newest.endpoint_name
                 FROM (SELECT endpoint_id, cause, count(*) AS letters FROM outbox_dlq WHERE state = 'dead' GROUP BY 1, 2) AS g,
                      LATERAL (SELECT * FROM outbox_dlq WHERE cause = g.cause AND endpoint_id BETWEEN g.endpoint_id AND g.endpoint_id AND state = 'dead'
                                ORDER BY endpoint_id DESC, failed_at DESC LIMIT 1) AS newest
                ORDER BY letters DESC, endpoint_name, g.endpoint_id, g.cause";
    let group = |row: &Row| {
        Ok(CauseCount {
            endpoint_id: row.try_get("endpoint_id")?,
            endpoint_name: row.try_get("endpoint_name")?,
            cause: row.try_get("cause")?,
            letters: row.try_get("letters")?,
            newest_id: row.try_get("delivery_id")?,
            newest_at: row.try_get("failed_at")?,
        })
    };
    Plan::Indexed.query(database, sql, &[]).await?.iter().map(group).collect()
}
