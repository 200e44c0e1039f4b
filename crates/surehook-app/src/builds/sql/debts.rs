//! What `build dismiss` changes for the gate of an endpoint with `--send if-passed`.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, statement};
use uuid::Uuid;

/// Releases the checks that one push owes at an endpoint. Returns whether it had any. Idempotent.
pub(crate) async fn release(database: &Database, endpoint_id: Uuid, event_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        RELEASE_DEBTS = "
        UPDATE deployment_ledgers SET dismissed_event_ids = dismissed_event_ids || $2::uuid
         WHERE endpoint_id = $1 AND $2::uuid <> ALL (dismissed_event_ids)
           AND EXISTS (SELECT FROM jsonb_array_elements(ledger -> 'pushes') AS push
                        WHERE (push ->> 'event_id')::uuid = $2 AND (push -> 'debts' <> '[]' OR push -> 'open_runs' <> '[]'))"
    );
    Ok(database.session().await?.run(&RELEASE_DEBTS, &[&endpoint_id, &event_id]).await? > 0)
}

/// Withdraws the decisions about the deployments that an endpoint holds, so that they are made again at once.
pub(crate) async fn reconsider_holds(database: &Database, endpoint_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        RECONSIDER_HOLDS = "
        UPDATE deployments
           SET revision = revision + 1, decided_at = NULL, changed_at = clock_timestamp(), due_at = clock_timestamp()
         WHERE endpoint_id = $1 AND due_at IS NOT NULL AND state IN ('waiting', 'held', 'stuck')"
    );
    database.session().await?.run(&RECONSIDER_HOLDS, &[&endpoint_id]).await.map(drop)
}
