//! Finds the kinds of events that are stored, which decide whether an endpoint must name its event types.

use surehook_runtime::postgres::reader_plans::disable_jit;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, Transaction, read_row, statement};

use super::scoped_events::{IN_SCOPES, IS_BUILT_IN, IS_SELECTED};
use crate::model::endpoint::Endpoint;
use crate::model::scope::Scope;

/// The kinds of events that are stored.
#[derive(Clone, Copy, Debug)]
pub struct EventKinds {
    /// There is a Git push.
    pub has_pushes: bool,
    /// There is an event that an application has published.
    pub has_application_events: bool,
}

/// Finds the kinds of the stored events. In an installation without the server's tables, it sees only staged events.
pub async fn event_kinds(client: &impl Sql) -> Result<EventKinds, DatabaseError> {
    statement!(READ_EVENT_KINDS = include_str!("sql/event_kinds.sql"));
    let row = client.fetch_one(&READ_EVENT_KINDS, &[]).await?;
    Ok(read_row!(row => EventKinds { has_pushes, has_application_events }))
}

/// Finds the kinds of the events in the scopes of a stored endpoint that has no event types. Unless it has the scope `*`,
/// only the latest 1,000 events of each group count. It needs the server's indexes.
#[doc(hidden)]
pub async fn kinds_in_scopes(transaction: &Transaction<'_>, endpoint: &Endpoint) -> Result<EventKinds, DatabaseError> {
    if endpoint.scopes.contains(&Scope::All.into()) {
        return event_kinds(transaction).await;
    }
    disable_jit(transaction).await?;
    statement!(
        READ_KINDS_IN_SCOPES = "
        SELECT coalesce(bool_or(e.event_type = 'RepositoryPushed'), false) AS has_pushes,
               coalesce(bool_or(NOT {IS_BUILT_IN}), false) AS has_application_events
          FROM {IN_SCOPES} AS e WHERE {IS_SELECTED}",
        IS_BUILT_IN,
        IS_SELECTED,
        IN_SCOPES,
        RANGE = "true ORDER BY e.created_at DESC LIMIT 1000"
    );
    let row = transaction.fetch_one(&READ_KINDS_IN_SCOPES, &[&endpoint.endpoint_id]).await?;
    Ok(read_row!(row => EventKinds { has_pushes, has_application_events }))
}
