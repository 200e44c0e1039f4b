//! The `poll_periods` table, which bounds how long before its capture a push can have happened.

use jiff::Timestamp;
use surehook_core::model::builds::Update;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

use crate::forges::hints::UNCHANGED_AT;

/// The assumed delay of a capture in a repository that another server manages. Its scans are not recorded.
const IMPORTED_DELAY_S: f64 = 60.0;

/// Records the period of a successful poll, if it found a push. Call it before the remote's `last_success_at` advances.
pub(crate) async fn record(client: &impl Sql, repository_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        RECORD_PERIOD = "
        INSERT INTO poll_periods (repository_id, polled_at, unchanged_at)
        SELECT repository_id, now(), {UNCHANGED_AT} FROM remotes AS m JOIN repositories AS r USING (repository_id)
         WHERE repository_id = $1 AND r.last_pushed_at > m.last_success_at
            ON CONFLICT DO NOTHING",
        UNCHANGED_AT
    );
    client.run(&RECORD_PERIOD, &[&repository_id]).await.map(drop)
}

/// Sets `earliest_at` of each push to the last time at which its repository was seen without it.
pub async fn set_earliest_times(
    database: &Database,
    repository_id: Uuid,
    updates: &mut [Update],
) -> Result<(), DatabaseError> {
    // While the poll is still running, the remote has that time.
    statement!(
        READ_EARLIEST_TIMES = "
        SELECT least(p.pushed_at, {UNCHANGED_AT},
                     (SELECT unchanged_at FROM poll_periods
                       WHERE repository_id = $1 AND polled_at >= p.pushed_at ORDER BY polled_at LIMIT 1),
                     CASE r.origin WHEN 'imported' THEN p.pushed_at - $3 * interval '1 second' END)
          FROM unnest($2::timestamptz[]) WITH ORDINALITY AS p (pushed_at, rank)
          LEFT JOIN repositories AS r ON r.repository_id = $1
          LEFT JOIN remotes AS m ON m.repository_id = $1
         ORDER BY p.rank",
        UNCHANGED_AT
    );
    let pushes = Vec::from_iter(updates.iter_mut().filter(|update| !update.target.is_pull_request()));
    let times: Vec<Timestamp> = pushes.iter().map(|update| update.target.pushed_at).collect();
    let rows =
        database.session().await?.fetch_all(&READ_EARLIEST_TIMES, &[&repository_id, &times, &IMPORTED_DELAY_S]).await?;
    for (update, row) in pushes.into_iter().zip(rows) {
        update.earliest_at = row.try_get(0)?;
    }
    Ok(())
}
