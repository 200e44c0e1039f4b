//! Reads the undelivered work of several aggregates, for the health of repositories.

use surehook_core::model::alerts::delivery::EndpointFacts;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, read_row, statement};

/// The work of each aggregate at each endpoint that has some, read in one statement. An ordering key must be the
/// aggregate's id, or contain a slash as that of a relayed event does.
pub async fn aggregate_backlogs(
    database: &Database,
    aggregate_ids: &[String],
) -> Result<Vec<(String, EndpointFacts)>, DatabaseError> {
    let read = |row: &tokio_postgres::Row| {
        let facts = read_row!(row => EndpointFacts {
            oldest_pending_at, lanes_failing, lanes_blocked, ends_in_dead_letter;
            name: row.try_get("endpoint")?, current_letters: row.try_get("dead_letters")?, ..EndpointFacts::default()
        });
        Ok((row.try_get("aggregate_id")?, facts))
    };
    statement!(READ_BACKLOGS = include_str!("aggregate_backlogs.sql"));
    fetch_planned(Plan::Indexed, database, &READ_BACKLOGS, &[&aggregate_ids]).await?.iter().map(read).collect()
}
