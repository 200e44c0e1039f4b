//! The pause that an owner makes, and may end.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

/// The `state_reason` of an owner's pause. Release 0.12.0 compares it during a rolling upgrade.
pub const OWNER_REASON: &str = "paused by its owner";

/// Pauses an endpoint for its owner. An earlier pause stays as it is. May be repeated.
pub async fn pause(client: &impl Sql, endpoint_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        PAUSE_FOR_OWNER = "
        UPDATE endpoints SET state = 'paused', paused_by = 'owner', state_reason = $2, updated_at = clock_timestamp()
         WHERE endpoint_id = $1 AND state = 'active'"
    );
    client.run(&PAUSE_FOR_OWNER, &[&endpoint_id, &OWNER_REASON]).await.map(drop)
}

/// Locks an endpoint until the transaction ends, and returns whether it has a pause that its owner may not end.
pub async fn lock_and_check(transaction: &impl Sql, endpoint_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        LOCK_AND_CHECK_PAUSE = "
        SELECT (paused_by NOT IN ('owner', 'gone', 'disabled')) IS TRUE
          FROM endpoints WHERE endpoint_id = $1 FOR NO KEY UPDATE"
    );
    Ok(transaction.fetch_one(&LOCK_AND_CHECK_PAUSE, &[&endpoint_id]).await?.try_get(0)?)
}
