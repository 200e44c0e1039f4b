//! The table `forge_unselected_hooks`, which limits the storage for webhooks that only a later backfill could send.

use surehook_outbox::store::publishing::enqueue::NewEvent;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

/// For each connection and day.
const BYTES_MAX: i64 = 256 * 1024 * 1024;
/// The row and index entries of an event, so that tiny ones count too.
const OVERHEAD_BYTES: i64 = 1024;

/// Whether to store a relayed event: always if an endpoint selects it, and otherwise up to the limit. Call it in the
/// transaction that stores the event.
pub async fn admit(client: &impl Sql, connection_id: Uuid, event: &NewEvent<'_>) -> Result<bool, DatabaseError> {
    // `OFFSET 0` hides the values from the planner, which would otherwise plan every call anew.
    statement!(
        COUNT_UNSELECTED_BYTES = "
        INSERT INTO forge_unselected_hooks AS u (connection_id, day, bytes)
        SELECT $1::uuid, (now() AT TIME ZONE 'UTC')::date, $5::bigint
         WHERE NOT EXISTS (SELECT FROM (SELECT $2::text AS type, $3::text AS id, $4::text AS name OFFSET 0) AS given,
                                       outbox_matching_endpoints(given.type, given.id, given.name))
            ON CONFLICT (connection_id) DO UPDATE
           SET day = excluded.day, bytes = excluded.bytes + CASE WHEN u.day = excluded.day THEN u.bytes ELSE 0 END
        RETURNING bytes"
    );
    let name = event.aggregate_name.unwrap_or(event.aggregate_id);
    let bytes = i64::try_from(event.payload.len()).unwrap_or(BYTES_MAX) + OVERHEAD_BYTES;
    let counted = client
        .fetch_optional(
            &COUNT_UNSELECTED_BYTES,
            &[&connection_id, &event.event_type, &event.aggregate_id, &name, &bytes],
        )
        .await?;
    let Some(counted) = counted else { return Ok(true) };
    let total: i64 = counted.try_get("bytes")?;
    if total > BYTES_MAX && total - bytes <= BYTES_MAX {
        tracing::warn!(%connection_id, limit = BYTES_MAX, "reached the limit on stored webhooks that no endpoint selects");
    }
    Ok(total <= BYTES_MAX)
}
