//! Finds out which workers are running, and deletes the records of lost ones.

use surehook_runtime::{DatabaseError, RunStatement as _, Session, statement};
use uuid::Uuid;

/// Deletes the records of lost workers with this id, node or host, and returns the id and node of each.
pub async fn forget_lost_workers(session: &Session, key: &str) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    statement!(
        FORGET_LOST_WORKERS = "
        DELETE FROM outbox_workers_lost AS l
         WHERE $1 IN (worker_id::text, node, split_part(node, ' (process ', 1))
           AND NOT EXISTS (SELECT FROM outbox_workers AS w WHERE w.worker_id = l.worker_id AND w.heartbeat > 0)
        RETURNING worker_id, node"
    );
    session.fetch_pairs(&FORGET_LOST_WORKERS, &[&key]).await
}
