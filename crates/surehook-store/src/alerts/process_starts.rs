//! The table `process_starts`, in which a server or worker that is killed soon after its start leaves a row.

use std::time::Duration;

use surehook_outbox::internal::read_row;
use surehook_outbox::store::{DatabaseError, Sql};
use uuid::Uuid;

/// The recent processes that have ended abruptly, and were followed by another.
pub struct Crashes {
    /// Processes that ended together count once.
    pub restarts: i64,
    /// The host of the latest.
    pub node: String,
    /// The time since the latest.
    pub quiet_s: f64,
}

/// Records that a new process is running, and reads the crashes of the last 20 minutes. A process has ended if it has
/// not called this for `ended_after`.
pub async fn renew(
    client: &impl Sql,
    process_id: Uuid,
    node: &str,
    ended_after: Duration,
) -> Result<Option<Crashes>, DatabaseError> {
    let sql = "
        WITH renewed AS (
            INSERT INTO process_starts (process_id, node) VALUES ($1, $2)
                ON CONFLICT (process_id) DO UPDATE SET seen_at = now()
        ), expired AS (
            DELETE FROM process_starts WHERE process_id = ANY (ARRAY(
                SELECT process_id FROM process_starts
                 WHERE process_id <> $1 AND seen_at < now() - interval '20 minutes' FOR UPDATE SKIP LOCKED))
        ), ended AS (
            SELECT node, seen_at,
                   (SELECT min(later.started_at) FROM process_starts AS later WHERE later.started_at > p.seen_at) AS replaced_at
              FROM process_starts AS p
             WHERE process_id <> $1 AND seen_at BETWEEN now() - interval '20 minutes' AND now() - make_interval(secs => $3)
        )
        SELECT (SELECT count(DISTINCT replaced_at) FROM ended) AS restarts, node,
               extract(epoch FROM now() - seen_at)::float8 AS quiet_s
          FROM ended ORDER BY seen_at DESC LIMIT 1";
    let row = client.query_opt(sql, &[&process_id, &node, &ended_after.as_secs_f64()]).await?;
    row.map(|row| Ok(read_row!(row => Crashes { restarts, node, quiet_s }))).transpose()
}

/// Idempotent.
pub async fn remove(client: &impl Sql, process_id: Uuid) -> Result<(), DatabaseError> {
    client.execute("DELETE FROM process_starts WHERE process_id = $1", &[&process_id]).await.map(drop)
}
