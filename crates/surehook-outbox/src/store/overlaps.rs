//! Finds owned endpoints that select the same events as another owner.
//!
//! Each scope yields one example of a name that it selects, and so does `OWNER/`. The examples are then matched by the
//! rules of routing, so a reported overlap is real. Two globs that share only other names are not found.

use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use uuid::Uuid;

use super::session::Params;
use super::{Database, DatabaseError, read_row};

/// Thousands of globs without a literal prefix would all be compared with each other.
const SETTINGS: &str = "SET LOCAL statement_timeout = '3s'; SET LOCAL jit = off";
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

/// The `owner`, `scope` and example `name` of each scope of the owned endpoints `p`. An example has the first of several
/// alternatives, and a tilde for each wildcard.
const EXAMPLES: &str = r"
    SELECT p.owner, s.scope, s.name FROM endpoints AS p
     CROSS JOIN LATERAL (
           SELECT p.owner || '/*' AS scope, p.owner || '/~' AS name
           UNION ALL SELECT p.aggregate_id, p.aggregate_id
           UNION ALL SELECT p.aggregate_group || '/*', p.aggregate_group || '/~'
                      WHERE p.scopes IS NULL AND p.aggregate_group <> p.owner
           UNION ALL SELECT coalesce(glob, aggregate_id), coalesce(translate(without_choices, '*?\', '~~'), aggregate_id)
                   FROM jsonb_to_recordset(p.scopes) AS listed (glob text, aggregate_id text),
                        regexp_replace(glob, '\[[!^][^]]*\]', '~', 'g') AS without_negations,
                        regexp_replace(without_negations, '\{([^,}]*)[^}]*\}|\[(.)[^]]*\]', '\1\2', 'g') AS without_choices
                  WHERE p.scopes IS NOT NULL
           ) AS s
     WHERE p.owner IS NOT NULL AND p.state <> 'removed' AND s.name <> '(exclusions)'
       AND (p.excluded_scopes IS NULL OR NOT outbox_is_excluded(p.excluded_scopes, s.name, s.name))";

/// The `owner` of each scope of the owned endpoints `p`, and the `prefix` of all names that it selects.
const PREFIXES: &str = "
    SELECT p.owner, coalesce(listed.prefix, listed.aggregate_id, p.aggregate_id, p.aggregate_group || '/', '') AS prefix
      FROM endpoints AS p LEFT JOIN jsonb_to_recordset(p.scopes) AS listed (prefix text, aggregate_id text) ON true
     WHERE p.owner IS NOT NULL AND p.state <> 'removed'";

/// Lists one overlap for each of the first endpoints that have any. Returns `None` if that takes too long.
pub async fn overlaps(database: &Database) -> Result<Option<Vec<ScopeOverlap>>, DatabaseError> {
    let found = routed_to_others(&examples_in_reach("true"), "true");
    let sql = format!(
        "SELECT DISTINCT ON (endpoint) endpoint, owner, other_owner, other_scope FROM ({found} LIMIT {MATCHES_MAX}) AS found
          ORDER BY endpoint, other_owner, other_scope LIMIT {OVERLAPS_MAX}"
    );
    let Some(rows) = query(database, &sql, &[]).await? else { return Ok(None) };
    let read = |row: &Row| Ok(read_row!(row => ScopeOverlap { endpoint, owner, other_owner, other_scope }));
    rows.iter().map(read).collect::<Result<_, _>>().map(Some)
}

/// Whether an endpoint has an overlap, in either direction. Returns `None` if that takes too long. The scopes of other
/// owners are read only if its scope is not `OWNER/*`.
pub async fn has_overlap(database: &Database, endpoint_id: Uuid) -> Result<Option<bool>, DatabaseError> {
    let is_own = "p.endpoint_id = $1";
    let outgoing = routed_to_others(&format!("{EXAMPLES} AND {is_own}"), "true");
    let incoming = routed_to_others(&examples_in_reach(is_own), is_own);
    let sql = format!(
        "SELECT CASE WHEN EXISTS ({outgoing}) THEN true
                     WHEN own.aggregate_group = own.owner THEN false
                     ELSE EXISTS ({incoming}) END
           FROM endpoints AS own WHERE own.endpoint_id = $1"
    );
    let rows = query(database, &sql, &[&endpoint_id]).await?;
    Ok(rows.map(|rows| rows.iter().any(|row| row.get(0))))
}

/// A query for the examples that begin with a prefix of another owner's endpoint `p`, which meets a condition. Joining
/// once for each length of a prefix costs far less than routing every example.
fn examples_in_reach(condition: &str) -> String {
    format!(
        "WITH prefixes AS MATERIALIZED (
               SELECT prefix, min(owner) AS first_owner, max(owner) AS last_owner
                 FROM ({PREFIXES} AND {condition}) AS scopes GROUP BY prefix
           ), starts AS MATERIALIZED (
               SELECT example.owner, example.scope, example.name, left(example.name, chars) AS prefix
                 FROM ({EXAMPLES}) AS example, unnest(ARRAY(SELECT DISTINCT length(prefix) FROM prefixes)) AS chars
           )
           SELECT owner, scope, name FROM starts JOIN prefixes USING (prefix)
            WHERE owner <> first_owner OR owner <> last_owner"
    )
}

/// A query for the endpoints `p` that meet a condition, and select one of the examples of another owner.
fn routed_to_others(examples: &str, condition: &str) -> String {
    format!(
        "SELECT other.name AS endpoint, other.owner, example.owner AS other_owner, example.scope AS other_scope
           FROM (SELECT DISTINCT ON (name) name, owner, scope FROM ({examples}) AS examples
                  ORDER BY name, starts_with(name, owner || '/') DESC, owner) AS example
          CROSS JOIN LATERAL (
                SELECT p.name, p.owner FROM outbox_scoped_endpoints(example.name, example.name) AS s
                 CROSS JOIN LATERAL (SELECT endpoint_id, name, owner FROM endpoints
                                      WHERE endpoint_id = s.endpoint_id LIMIT 1) AS p
                 WHERE p.owner <> example.owner AND {condition} LIMIT {OVERLAPS_MAX}) AS other"
    )
}

async fn query(database: &Database, sql: &str, params: Params<'_>) -> Result<Option<Vec<Row>>, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    transaction.batch_execute(SETTINGS).await?;
    let rows = match transaction.query(sql, params).await {
        Err(error) if error.code() == Some(&SqlState::QUERY_CANCELED) => None,
        result => Some(result?),
    };
    transaction.rollback().await?;
    Ok(rows)
}
