//! Tells the pauses that an owner may end from those of an administrator.
//!
//! Every pause replaces `state_reason`. An owner may therefore end only a pause that still has the reason of its own
//! pause, or the reason with which the endpoint was disabled.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

/// The `state_reason` of an owner's pause. It is stored and compared, so it never changes.
pub const OWNER_REASON: &str = "paused by its owner";

/// Pauses an endpoint for its owner. An earlier pause keeps its reason. May be repeated.
pub async fn pause(client: &impl Sql, endpoint_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        PAUSE_FOR_OWNER = "
        UPDATE endpoints SET state = 'paused', state_reason = $2, updated_at = clock_timestamp()
         WHERE endpoint_id = $1 AND state = 'active'"
    );
    client.run(&PAUSE_FOR_OWNER, &[&endpoint_id, &OWNER_REASON]).await.map(drop)
}

/// Locks an endpoint until the transaction ends, and returns whether it has a pause that its owner may not end.
pub async fn lock_and_check(transaction: &impl Sql, endpoint_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        LOCK_AND_CHECK_PAUSE = "
        SELECT state = 'paused' AND (state_reason = $2 OR disabled_at IS NOT NULL AND state_reason = gone_reason) IS NOT TRUE
          FROM endpoints WHERE endpoint_id = $1 FOR NO KEY UPDATE"
    );
    Ok(transaction.fetch_one(&LOCK_AND_CHECK_PAUSE, &[&endpoint_id, &OWNER_REASON]).await?.try_get(0)?)
}
