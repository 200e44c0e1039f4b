//! Reads facts about builds from the repositories on disk.

use std::path::Path;

use surehook_capture::repository::pull_request;
use surehook_core::blocking;
use surehook_core::model::builds::BuildPolicy;
use surehook_core::model::endpoints::filter::has_skip_marker;
use surehook_runtime::{Database, DatabaseError};
use surehook_store::endpoints::endpoint_checks::with_filters;
use surehook_store::installation::storages;
use uuid::Uuid;

use super::sql::expected::ExpectedBuild;
use super::sql::pull_request_changes;

/// Runs a blocking read with a repository's directory and id. `None` if this server cannot read the repository.
pub(crate) async fn read_repository<T: Send + 'static>(
    database: &Database,
    repository_id: Uuid,
    read: impl FnOnce(&Path, Uuid) -> Option<T> + Send + 'static,
) -> Result<Option<T>, DatabaseError> {
    let Some(git_dir) = storages::git_dir(database, repository_id).await? else { return Ok(None) };
    Ok(blocking::run(move || read(&git_dir, repository_id)).await.ok().flatten())
}

/// Reads the heads of one endpoint's builds of one pull request. A head that the mirror lacks is tried again when its
/// build is next examined: the webhook can precede the poll, and the commits of a fork may never arrive.
pub(super) async fn read_heads(
    database: &Database,
    policy: &BuildPolicy,
    builds: &[ExpectedBuild],
) -> Result<(), DatabaseError> {
    let Some(first) = builds.first().filter(|build| build.push.is_pull_request()) else { return Ok(()) };
    let honors_markers = policy.honors_skip_markers();
    if !honors_markers && with_filters(&database.session().await?, &[first.endpoint_id]).await?.is_empty() {
        return Ok(());
    }

    let event_ids = Vec::from_iter(builds.iter().map(|build| build.push.event_id));
    let repository_id = first.push.repository_id;
    for unread in pull_request_changes::unread_heads(database, &event_ids).await? {
        let event_id = unread.event_id;
        let read =
            move |git_dir: &Path, id| pull_request::read(git_dir, id, &unread.head_sha, unread.base_sha.as_deref());
        if let Some(head) = read_repository(database, repository_id, read).await? {
            let is_marked = has_skip_marker(&head.message);
            pull_request_changes::save_head(database, event_id, is_marked, head.paths.as_deref()).await?;
        }
    }
    Ok(())
}
