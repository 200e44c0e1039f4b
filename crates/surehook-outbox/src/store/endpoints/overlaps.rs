//! Finds owned endpoints that select the same events as another owner.
//!
//! Each scope yields one example of a name that it selects, and so does `OWNER/`. The examples are then matched by the
//! rules of routing, so a reported overlap is real. Two globs that share only other names are not found.

use surehook_runtime::postgres::session::Params;
use surehook_runtime::{
    Database, DatabaseError, Fragment, RunStatement as _, Statement, fragment, read_row, statement,
};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use uuid::Uuid;

/// The most endpoints that are reported.
const OVERLAPS_MAX: usize = 10;
/// The search ends after this many matches, because one wide scope matches the examples of every owner.
const MATCHES_MAX: usize = 500;

/// An endpoint that selects events which another owner has or selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScopeOverlap {
    /// The endpoint's name.
    pub endpoint: String,
    /// Its owner.
    pub owner: String,
    /// The other owner.
    pub other_owner: String,
    /// The scope of the other owner.
    pub other_scope: String,
}

const EXAMPLES: Fragment = fragment!(include_str!("sql/overlaps_examples.sql"));
const EXAMPLES_IN_REACH: Fragment = fragment!(include_str!("sql/overlaps_examples_in_reach.sql"));
const ROUTED_TO_OTHERS: Fragment = fragment!(include_str!("sql/overlaps_routed_to_others.sql"));

/// Lists one overlap for each of the first endpoints that have any. Returns `None` if that takes too long.
pub async fn overlaps(database: &Database) -> Result<Option<Vec<ScopeOverlap>>, DatabaseError> {
    statement!(
        LIST_OVERLAPS = "
        SELECT DISTINCT ON (endpoint) endpoint, owner, other_owner, other_scope
          FROM ({ROUTED_TO_OTHERS} LIMIT {MATCHES_MAX}) AS found
         ORDER BY endpoint, other_owner, other_scope LIMIT {OVERLAPS_MAX}",
        ROUTED_TO_OTHERS,
        SOURCE = EXAMPLES_IN_REACH,
        CONDITION = "true",
        EXAMPLES,
        MATCHES_MAX,
        OVERLAPS_MAX
    );
    let Some(rows) = query(database, &LIST_OVERLAPS, &[]).await? else { return Ok(None) };
    let read = |row: &Row| Ok(read_row!(row => ScopeOverlap { endpoint, owner, other_owner, other_scope }));
    rows.iter().map(read).collect::<Result<_, _>>().map(Some)
}

/// Whether an endpoint has an overlap, in either direction. Returns `None` if that takes too long. The scopes of other
/// owners are read only if its scope is not `OWNER/*`.
pub async fn has_overlap(database: &Database, endpoint_id: Uuid) -> Result<Option<bool>, DatabaseError> {
    const IS_OWN: &str = "p.endpoint_id = $1";
    const OUTGOING: Fragment =
        fragment!(ROUTED_TO_OTHERS, SOURCE = "{EXAMPLES} AND {IS_OWN}", CONDITION = "true", IS_OWN);
    const INCOMING: Fragment = fragment!(ROUTED_TO_OTHERS, SOURCE = EXAMPLES_IN_REACH, CONDITION = IS_OWN);
    statement!(
        HAS_OVERLAP = "
        SELECT CASE WHEN EXISTS ({OUTGOING}) THEN true
                    WHEN own.aggregate_group = own.owner THEN false
                    ELSE EXISTS ({INCOMING}) END
          FROM endpoints AS own WHERE own.endpoint_id = $1",
        OUTGOING,
        INCOMING,
        EXAMPLES,
        OVERLAPS_MAX
    );
    let rows = query(database, &HAS_OVERLAP, &[&endpoint_id]).await?;
    Ok(rows.map(|rows| rows.iter().any(|row| row.get(0))))
}

async fn query(
    database: &Database,
    statement: &Statement,
    params: Params<'_>,
) -> Result<Option<Vec<Row>>, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    // Thousands of globs without a literal prefix would all be compared with each other.
    statement!(LIMIT_SEARCH = "SET LOCAL statement_timeout = '3s'; SET LOCAL jit = off");
    transaction.run_batch(&LIMIT_SEARCH).await?;
    let rows = match transaction.fetch_all(statement, params).await {
        Err(error) if error.code() == Some(&SqlState::QUERY_CANCELED) => None,
        result => Some(result?),
    };
    transaction.rollback().await?;
    Ok(rows)
}
