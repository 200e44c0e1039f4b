//! What the capture of a mirror reads from its reports, and writes together with its events.

use std::collections::HashMap;

use surehook_forge::hooks::Pusher;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

use super::stored_value;
use crate::repositories::cursors::Advance;

/// What the reports of an update add to its event.
pub struct ReportedDetails {
    pub pusher: Option<Pusher>,
    /// The event is not marked as reconstructed.
    pub is_exact: bool,
}

/// The details of those of these events that have a report.
pub async fn details(client: &impl Sql, event_ids: &[Uuid]) -> Result<HashMap<Uuid, ReportedDetails>, DatabaseError> {
    // Only GitHub's push has the email address.
    statement!(
        READ_DETAILS = "
        SELECT DISTINCT ON (p.event_id) p.event_id, p.pusher_name, p.pusher_id, p.pusher_email, p.is_verified AS is_exact
          FROM forge_reports AS p
         WHERE p.event_id = ANY ($1)
         ORDER BY p.event_id, p.kind <> 'push', p.report_id"
    );
    let mut found = HashMap::new();
    for row in client.fetch_all(&READ_DETAILS, &[&event_ids]).await? {
        let account_id = row.try_get("pusher_id")?;
        let email = row.try_get("pusher_email")?;
        let pusher = row.try_get::<_, Option<String>>("pusher_name")?.map(|name| Pusher { name, account_id, email });
        found.insert(row.try_get("event_id")?, ReportedDetails { pusher, is_exact: row.try_get("is_exact")? });
    }
    Ok(found)
}

/// Records the events of a connection's mirror: their reports are no longer pending, and their waits end.
pub async fn record(
    client: &impl Sql,
    repository_id: Uuid,
    updates: &[Advance<'_>],
    event_ids: &[Uuid],
) -> Result<(), DatabaseError> {
    statement!(RECORD_CAPTURED = include_str!("sql/captured_record.sql"));
    let names = Vec::from_iter(updates.iter().map(|update| update.name));
    let seqs = Vec::from_iter(updates.iter().map(|update| update.seq));
    let before = Vec::from_iter(updates.iter().map(|update| stored_value(update.before)));
    let after = Vec::from_iter(updates.iter().map(|update| stored_value(update.after)));
    client.run(&RECORD_CAPTURED, &[&repository_id, &event_ids, &names, &seqs, &before, &after]).await.map(drop)
}
