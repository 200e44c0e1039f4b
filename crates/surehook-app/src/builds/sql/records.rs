//! The `build_records` table: what has built the latest updates of each repository at each endpoint.
//!
//! A record is one document, because its rules read all of it, and it has at most a few hundred updates.

use jiff::Timestamp;
use surehook_core::model::builds::record::BuildRecord;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

/// The most records that are listed at once.
const LISTED_MAX: u32 = 5_000;

/// A record without its updates.
pub(crate) struct RecordSummary {
    pub(crate) endpoint_id: Uuid,
    pub(crate) repository_id: Uuid,
    /// The repository's current name.
    pub(crate) repository: String,
    pub(crate) record: BuildRecord,
}

pub(crate) async fn find(
    client: &impl Sql,
    endpoint_id: Uuid,
    repository_id: Uuid,
) -> Result<BuildRecord, DatabaseError> {
    statement!(FIND_RECORD = "SELECT record::text FROM build_records WHERE endpoint_id = $1 AND repository_id = $2");
    let row = client.fetch_optional(&FIND_RECORD, &[&endpoint_id, &repository_id]).await?;
    row.as_ref().map_or(Ok(BuildRecord::default()), read_record)
}

/// Like [`find`], without the updates.
pub(crate) async fn find_summary(
    client: &impl Sql,
    endpoint_id: Uuid,
    repository_id: Uuid,
) -> Result<BuildRecord, DatabaseError> {
    statement!(
        FIND_RECORD_SUMMARY =
            "SELECT summary::text AS record FROM build_records WHERE endpoint_id = $1 AND repository_id = $2"
    );
    let row = client.fetch_optional(&FIND_RECORD_SUMMARY, &[&endpoint_id, &repository_id]).await?;
    row.as_ref().map_or(Ok(BuildRecord::default()), read_record)
}

/// The records of these endpoints that have a stopped workflow, by endpoint and the repository's name.
pub(crate) async fn with_stopped_workflows(
    client: &impl Sql,
    endpoint_ids: &[Uuid],
) -> Result<Vec<RecordSummary>, DatabaseError> {
    statement!(
        LIST_STOPPED = "
        SELECT e.endpoint_id, repository_id, r.name AS repository, e.summary::text AS record
          FROM build_records AS e JOIN repositories AS r USING (repository_id)
         WHERE e.has_stopped_workflow AND e.endpoint_id = ANY ($1) AND r.state NOT IN ('deleted', 'detached')
         ORDER BY e.endpoint_id, r.name LIMIT {LISTED_MAX}",
        LISTED_MAX
    );
    client.fetch_all(&LIST_STOPPED, &[&endpoint_ids]).await?.iter().map(read_summary).collect()
}

/// An endpoint's records in which an operator has accepted a context, by the repository's name.
pub(crate) async fn with_accepted_contexts(
    client: &impl Sql,
    endpoint_id: Uuid,
) -> Result<Vec<RecordSummary>, DatabaseError> {
    statement!(
        LIST_ACCEPTED = "
        SELECT e.endpoint_id, repository_id, r.name AS repository, e.summary::text AS record
          FROM build_records AS e JOIN repositories AS r USING (repository_id)
         WHERE e.endpoint_id = $1 AND e.summary -> 'usual_ci' -> 'accepted' <> '[]'
           AND r.state NOT IN ('deleted', 'detached')
         ORDER BY r.name LIMIT {LISTED_MAX}",
        LISTED_MAX
    );
    client.fetch_all(&LIST_ACCEPTED, &[&endpoint_id]).await?.iter().map(read_summary).collect()
}

/// Applies a rule to the record of an endpoint with this glob, and returns the result. The rule gets the database's time.
pub(crate) async fn change(
    database: &Database,
    (endpoint_id, repository_id): (Uuid, Uuid),
    glob: &str,
    rule: impl FnOnce(&mut BuildRecord, Timestamp),
) -> Result<BuildRecord, DatabaseError> {
    // The row may not exist yet.
    statement!(LOCK_RECORD = "SELECT now(), pg_advisory_xact_lock(hashtextextended($1, 0))");
    statement!(
        SAVE_RECORD = "
        INSERT INTO build_records (endpoint_id, repository_id, record, summary, has_stopped_workflow)
        VALUES ($1, $2, $3::text::jsonb, $3::text::jsonb - 'classes', $4)
            ON CONFLICT (endpoint_id, repository_id) DO UPDATE
           SET record = excluded.record, summary = excluded.summary, has_stopped_workflow = excluded.has_stopped_workflow"
    );
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let lock_name = format!("record of {repository_id} at {endpoint_id}");
    let now = transaction.fetch_value(&LOCK_RECORD, &[&lock_name]).await?;

    let before = find(&transaction, endpoint_id, repository_id).await?;
    let mut after = before.clone().for_glob(glob);
    after.limit_times(now);
    rule(&mut after, now);

    if after != before {
        let document = serde_json::json!(after).to_string();
        let params: Params<'_> = &[&endpoint_id, &repository_id, &document, &!after.stopped().is_empty()];
        transaction.run(&SAVE_RECORD, params).await?;
    }
    transaction.commit().await?;
    Ok(after)
}

/// Deletes the records whose repository is gone or whose endpoint is not listed.
pub(crate) async fn forget_others(database: &Database, endpoint_ids: &[Uuid]) -> Result<(), DatabaseError> {
    statement!(
        FORGET_OTHER_RECORDS = "
        DELETE FROM build_records AS e USING repositories AS r
         WHERE r.repository_id = e.repository_id AND (e.endpoint_id <> ALL ($1) OR r.state IN ('deleted', 'detached'))"
    );
    database.session().await?.run(&FORGET_OTHER_RECORDS, &[&endpoint_ids]).await.map(drop)
}

/// A record that cannot be read is started again, and seeded by the next survey.
fn read_record(row: &Row) -> Result<BuildRecord, DatabaseError> {
    Ok(serde_json::from_str(row.try_get("record")?).unwrap_or_else(|error| {
        tracing::warn!(%error, "a repository's record of builds cannot be read, and is started again");
        BuildRecord::default()
    }))
}

fn read_summary(row: &Row) -> Result<RecordSummary, DatabaseError> {
    Ok(read_row!(row => RecordSummary { endpoint_id, repository_id, repository; record: read_record(row)? }))
}
