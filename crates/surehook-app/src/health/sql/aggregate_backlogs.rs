//! Reads the undelivered work of several aggregates, for the health of repositories.

use jiff::Timestamp;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, read_row, statement};

/// The undelivered work of one aggregate at one endpoint that is not removed.
#[derive(Clone, Debug)]
pub struct AggregateBacklog {
    /// The aggregate.
    pub aggregate_id: String,
    /// The endpoint's name.
    pub endpoint: String,
    /// When the oldest pending delivery was enqueued.
    pub oldest_pending_at: Option<Timestamp>,
    /// Whether a pending delivery has failed at least once.
    pub is_retrying: bool,
    /// Whether a dead letter blocks a lane.
    pub is_blocked: bool,
    /// Dead letters awaiting replay or dismissal.
    pub dead_letters: i64,
    /// Whether the newest of them is also the last delivery that its lane has finished. If the endpoint is unordered,
    /// or the lane is gone: whether nothing has succeeded at the endpoint since.
    pub ends_in_dead_letter: bool,
}

/// Reads them in one statement. An ordering key must be the aggregate's id, or contain a slash as that of a relayed event does.
pub async fn aggregate_backlogs(
    database: &Database,
    aggregate_ids: &[String],
) -> Result<Vec<AggregateBacklog>, DatabaseError> {
    let read = |row: &tokio_postgres::Row| {
        Ok(read_row!(row => AggregateBacklog {
            aggregate_id, endpoint, oldest_pending_at, is_retrying, is_blocked, dead_letters, ends_in_dead_letter,
        }))
    };
    statement!(READ_BACKLOGS = include_str!("aggregate_backlogs.sql"));
    fetch_planned(Plan::Indexed, database, &READ_BACKLOGS, &[&aggregate_ids]).await?.iter().map(read).collect()
}
