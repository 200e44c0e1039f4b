//! An owner's own pause, and the pauses of its other endpoints.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

use crate::model::endpoint::Endpoint;
use crate::model::pause::PausedBy;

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

/// The URL of each other paused endpoint of this one's owner, and who paused it. Of an encrypted URL, only the origin.
pub async fn list_others(client: &impl Sql, endpoint: &Endpoint) -> Result<Vec<(String, PausedBy)>, DatabaseError> {
    statement!(
        LIST_OTHER_PAUSES =
            "SELECT url, paused_by FROM endpoints WHERE owner = $1 AND state = 'paused' AND endpoint_id <> $2"
    );
    client.fetch_pairs(&LIST_OTHER_PAUSES, &[&endpoint.owner, &endpoint.endpoint_id]).await
}
