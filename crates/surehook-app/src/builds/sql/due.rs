//! What each build lacks in order to pass.

use std::collections::HashMap;

use surehook_core::model::builds::Due;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, statement};
use uuid::Uuid;

use super::expected::ExpectedBuild;

/// By event and endpoint, what is due for the builds that have finished, and whose survey has ended since.
pub(crate) async fn settled(
    database: &Database,
    event_ids: &[Uuid],
) -> Result<HashMap<(Uuid, Uuid), Due>, DatabaseError> {
    // `IS TRUE` rules out a scan of a whole partial index.
    statement!(
        LIST_SETTLED = "
        SELECT event_id, endpoint_id, due::text AS due FROM expected_builds
         WHERE event_id = ANY ($1) AND (state = 'finished' AND survey_due_at IS NULL) IS TRUE"
    );
    let mut settled = HashMap::new();
    for row in fetch_planned(Plan::Indexed, database, &LIST_SETTLED, &[&event_ids]).await? {
        // The caller finds again what cannot be read.
        if let Ok(due) = serde_json::from_str(row.try_get("due")?) {
            settled.insert((row.try_get("event_id")?, row.try_get("endpoint_id")?), due);
        }
    }
    Ok(settled)
}

/// Stores what a survey has found due and absent. Idempotent.
pub(crate) async fn save(database: &Database, build: &ExpectedBuild, due: &Due) -> Result<(), DatabaseError> {
    statement!(
        SAVE_DUE = "
        UPDATE expected_builds SET due = $3::text::jsonb
         WHERE event_id = $1 AND endpoint_id = $2 AND due <> $3::text::jsonb"
    );
    let document = serde_json::json!(due).to_string();
    database.session().await?.run(&SAVE_DUE, &[&build.push.event_id, &build.endpoint_id, &document]).await.map(drop)
}

/// Stores whether the chat must not call the late result of a build passed, although it is green. Idempotent.
pub(crate) async fn save_late_doubt(
    database: &Database,
    build: &ExpectedBuild,
    is_doubtful: bool,
) -> Result<(), DatabaseError> {
    statement!(
        SAVE_LATE_DOUBT =
            "UPDATE expected_builds SET is_late_result_doubtful = $3 WHERE event_id = $1 AND endpoint_id = $2"
    );
    let session = database.session().await?;
    session.run(&SAVE_LATE_DOUBT, &[&build.push.event_id, &build.endpoint_id, &is_doubtful]).await.map(drop)
}
