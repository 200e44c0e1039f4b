//! What the capture of a mirror reads from its reports, and writes together with its events.

use std::collections::HashMap;

use surehook_forge::hooks::Pusher;
use surehook_outbox::store::{DatabaseError, Sql};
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
    let sql = "
        SELECT DISTINCT ON (p.event_id) p.event_id, p.pusher_name, p.pusher_id, p.pusher_email,
               p.is_verified AND f.push_body_from = 'forge' AS is_exact
          FROM forge_reports AS p JOIN forges AS f USING (connection_id)
         WHERE p.event_id = ANY ($1)
         ORDER BY p.event_id, p.kind <> 'push', p.report_id";
    let mut found = HashMap::new();
    for row in client.query(sql, &[&event_ids]).await? {
        let account_id = row.try_get("pusher_id")?;
        let email = row.try_get("pusher_email")?;
        let pusher = row.try_get::<_, Option<String>>("pusher_name")?.map(|name| Pusher { name, account_id, email });
        found.insert(row.try_get("event_id")?, ReportedDetails { pusher, is_exact: row.try_get("is_exact")? });
    }
    Ok(found)
}

/// Records the events of a connection's mirror: their reports are no longer pending, and their waits end.
/// A gap ends any wait of its ref, because it may have passed the awaited value.
pub async fn record(
    client: &impl Sql,
    repository_id: Uuid,
    updates: &[Advance<'_>],
    event_ids: &[Uuid],
) -> Result<(), DatabaseError> {
    let sql = "
        WITH captured AS (
            SELECT n.event_id, n.ref, n.seq, n.old_value, n.new_value,
                   NOT EXISTS (SELECT FROM forge_reports WHERE event_id = n.event_id AND is_verified) AS is_gap,
                   ARRAY(SELECT kind FROM forge_reports WHERE event_id = n.event_id) AS kinds
              FROM unnest($2::uuid[], $3::bytea[], $4::bigint[], $5::bytea[], $6::bytea[])
                   AS n (event_id, ref, seq, old_value, new_value)
             WHERE EXISTS (SELECT FROM remotes WHERE repository_id = $1 AND connection_id IS NOT NULL)
        ), used AS (
            UPDATE forge_reports SET is_pending = false WHERE event_id = ANY ($2)
        ), ended AS (
            DELETE FROM forge_awaited_refs AS a USING captured AS c
             WHERE a.repository_id = $1 AND a.ref = ANY ($3) AND a.ref = c.ref AND (c.is_gap OR a.value = c.new_value)
        )
        INSERT INTO forge_captured_updates (repository_id, ref, seq, event_id, old_value, new_value, is_gap, kinds)
        SELECT $1::uuid, ref, seq, event_id, old_value, new_value, is_gap, kinds FROM captured
            ON CONFLICT DO NOTHING";
    let names = Vec::from_iter(updates.iter().map(|update| update.name));
    let seqs = Vec::from_iter(updates.iter().map(|update| update.seq));
    let before = Vec::from_iter(updates.iter().map(|update| stored_value(update.before)));
    let after = Vec::from_iter(updates.iter().map(|update| stored_value(update.after)));
    client.execute(sql, &[&repository_id, &event_ids, &names, &seqs, &before, &after]).await.map(drop)
}
