//! Limits the statuses of commits that no push has delivered. A CI server may build a merge of its own, so they are
//! accepted, but a token could otherwise fill the disk by inventing commit ids.
//!
//! Old ones are deleted rather than new ones rejected, so that a flood cannot keep a real status out.

use jiff::Timestamp;
use surehook_outbox::store::operate::history::EventSelection;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, statement};
use surehook_store::pushes::search::{self, PushFilter};
use uuid::Uuid;

/// Such a status is kept only while it is among this many newest ones of its repository.
const NEWEST_MAX: i64 = 10_000;
/// Each new status moves one beyond the limit. More are examined, because statuses can arrive concurrently.
const EXAMINED: i64 = 16;

/// Makes room for one more status of a repository. May be repeated.
pub async fn make_room(database: &Database, repository_id: Uuid) -> Result<(), DatabaseError> {
    // With `BETWEEN`, only `commit_statuses_by_repository` has this order. With `=`, the planner could read the
    // statuses of all repositories by time.
    statement!(
        LIST_COMMITS_BEYOND_LIMIT = "
        SELECT sha, max(created_at) AS newest_at
          FROM (SELECT sha, created_at FROM commit_statuses
                 WHERE repository_id BETWEEN $1 AND $1
                   AND created_at <= (SELECT created_at FROM commit_statuses WHERE repository_id BETWEEN $1 AND $1
                                       ORDER BY repository_id DESC, created_at DESC OFFSET $2::bigint - 1 LIMIT 1)
                 ORDER BY repository_id DESC, created_at DESC LIMIT $3::bigint) AS s
         GROUP BY sha"
    );
    let pushes = EventSelection::new(Some(vec![repository_id.to_string()]), 1);
    for row in
        fetch_planned(Plan::Indexed, database, &LIST_COMMITS_BEYOND_LIMIT, &[&repository_id, &NEWEST_MAX, &EXAMINED])
            .await?
    {
        let sha: String = row.try_get("sha")?;
        let newest_at: Timestamp = row.try_get("newest_at")?;
        let filter = PushFilter { commit: Some(sha.clone()), ..PushFilter::default() };
        if search::keys(database, &filter, &pushes).await?.is_empty() {
            // `IS TRUE` rules out a scan by time.
            statement!(
                DELETE_STATUSES = "
                DELETE FROM commit_statuses WHERE repository_id = $1 AND sha = $2 AND (created_at <= $3) IS TRUE"
            );
            database.session().await?.run(&DELETE_STATUSES, &[&repository_id, &sha, &newest_at]).await?;
        }
    }
    Ok(())
}
