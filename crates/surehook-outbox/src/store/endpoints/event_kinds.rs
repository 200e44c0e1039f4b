//! Finds the kinds of events that are stored, which decide whether an endpoint must name its event types.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};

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
