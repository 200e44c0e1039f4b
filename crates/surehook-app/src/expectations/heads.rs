//! Completes the facts about pull requests from their mirrors, for the endpoints that have filters.

use std::path::Path;

use surehook_capture::repository::pull_request;
use surehook_core::blocking;
use surehook_core::model::filter::has_skip_marker;
use surehook_outbox::internal::endpoints::with_filters;
use surehook_outbox::{Database, DatabaseError};
use surehook_store::expected_builds::ExpectedBuild;
use surehook_store::{pull_request_changes, repositories};

/// Reads the heads of one endpoint's builds of one pull request. A head that the mirror lacks is tried again when its
/// build is next examined: the webhook can precede the poll, and the commits of a fork may never arrive.
pub(super) async fn read_heads(
    database: &Database,
    storage_root: &Path,
    builds: &[ExpectedBuild],
) -> Result<(), DatabaseError> {
    let Some(first) = builds.first().filter(|build| build.push.is_pull_request()) else { return Ok(()) };
    if with_filters(&database.session().await?, &[first.endpoint_id]).await?.is_empty() {
        return Ok(());
    }
    let event_ids = Vec::from_iter(builds.iter().map(|build| build.push.event_id));
    let repository_id = first.push.repository_id;
    for unread in pull_request_changes::unread_heads(database, &event_ids).await? {
        let Some(repository) = repositories::find_by_id(database, repository_id).await? else { break };
        let git_dir = repository.git_dir(storage_root);
        let event_id = unread.event_id;
        let read = move || pull_request::read(&git_dir, repository_id, &unread.head_sha, unread.base_sha.as_deref());
        if let Ok(Some(head)) = blocking::run(read).await {
            let is_marked = has_skip_marker(&head.message);
            pull_request_changes::save_head(database, event_id, is_marked, head.paths.as_deref()).await?;
        }
    }
    Ok(())
}
