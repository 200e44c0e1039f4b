//! Reads what the health of endpoints and repositories depends on. Each function is one statement for any number of them.

pub mod aggregate_backlogs;
pub mod delivery;
pub mod gauges;

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use surehook_store::alerts::{ALERT_COLUMNS, Alert, read_alert};
use tokio_postgres::Row;
use uuid::Uuid;

use crate::builds::sql::unbuilt_heads::MISSING_BUILDS;

/// The number of missing builds of one repository at one endpoint.
#[derive(Clone, Debug)]
pub(super) struct MissingBuilds {
    pub(super) endpoint_id: Uuid,
    pub(super) repository_id: Uuid,
    pub(super) builds: i64,
}

/// Where the pushes of a repository come from.
#[derive(Clone, Debug)]
pub(super) struct RepositorySource {
    pub(super) repository_id: Uuid,
    /// Its storage, and its watch or forge connection if it has one.
    pub(super) depends_on: Vec<Uuid>,
    /// It is followed, but not polled.
    pub(super) is_paused: bool,
    /// The token of its forge connection no longer sees it.
    pub(super) is_hidden: bool,
    /// The class of the failure of its last poll.
    pub(super) poll_problem: Option<String>,
    /// The seconds since its next poll became due. Negative before that, and 0 if it is not followed.
    pub(super) poll_lag_s: i64,
}

/// The open alerts whose subjects are one of these, or begin with one that is an id. Oldest first.
pub(super) async fn open_alerts(client: &impl Sql, subjects: &[String]) -> Result<Vec<Alert>, DatabaseError> {
    statement!(
        LIST_OPEN_ALERTS = "
        SELECT {ALERT_COLUMNS}
          FROM alerts
         WHERE resolved_at IS NULL AND left(subject, 36) IN (SELECT unnest($1::text[]))
         ORDER BY opened_at, kind, subject",
        ALERT_COLUMNS
    );
    client.fetch_all(&LIST_OPEN_ALERTS, &[&subjects]).await?.iter().map(read_alert).collect()
}

/// The missing builds of the endpoints or repositories with these ids.
pub(super) async fn missing_builds(client: &impl Sql, ids: &[Uuid]) -> Result<Vec<MissingBuilds>, DatabaseError> {
    statement!(
        COUNT_MISSING_BUILDS = "
        SELECT endpoint_id, repository_id, count(*) AS builds
          FROM {MISSING_BUILDS} AS b
         WHERE endpoint_id = ANY ($1) OR repository_id = ANY ($1)
         GROUP BY 1, 2
         ORDER BY 1, 2",
        MISSING_BUILDS
    );
    let read = |row: &Row| Ok(read_row!(row => MissingBuilds { endpoint_id, repository_id, builds }));
    client.fetch_all(&COUNT_MISSING_BUILDS, &[&ids]).await?.iter().map(read).collect()
}

pub(super) async fn repository_sources(
    client: &impl Sql,
    ids: &[Uuid],
) -> Result<Vec<RepositorySource>, DatabaseError> {
    statement!(
        READ_REPOSITORY_SOURCES = "
        SELECT repository_id, array_remove(ARRAY[r.storage_id, r.watch_id, m.connection_id], NULL) AS depends_on,
               m.paused IS TRUE AS is_paused, (m.stopped = 'hidden') IS TRUE AS is_hidden, m.problem AS poll_problem,
               coalesce(extract(epoch FROM now() - m.next_poll_at), 0)::bigint AS poll_lag_s
          FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
         WHERE repository_id = ANY ($1)"
    );
    let read = |row: &Row| {
        Ok(read_row!(row => RepositorySource {
            repository_id, depends_on, is_paused, is_hidden, poll_problem, poll_lag_s,
        }))
    };
    client.fetch_all(&READ_REPOSITORY_SOURCES, &[&ids]).await?.iter().map(read).collect()
}
