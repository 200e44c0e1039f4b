//! Read-only queries for the checks that an endpoint receives only what it has asked for.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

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
    statement!(READ_EVENT_KINDS = include_str!("sql/selections_event_kinds.sql"));
    let row = client.fetch_one(&READ_EVENT_KINDS, &[]).await?;
    Ok(read_row!(row => EventKinds { has_pushes, has_application_events }))
}

/// The id and name of each endpoint that got the refs of reviews by default before an upgrade. Ordered by name.
pub async fn with_former_review_refs(client: &impl Sql) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    statement!(
        LIST_WITH_FORMER_REVIEW_REFS = "
        SELECT endpoint_id, name FROM endpoints
         WHERE had_review_refs AND format = 'native' AND send <> 'never' AND state <> 'removed' ORDER BY name"
    );
    let rows = client.fetch_all(&LIST_WITH_FORMER_REVIEW_REFS, &[]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
