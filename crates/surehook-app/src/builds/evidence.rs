//! Gathers the facts that can speak against a rescue, from the database and the repository.

use std::collections::HashMap;
use std::path::Path;

use surehook_capture::repository::heads;
use surehook_core::model::builds::rescue::RescueEvidence;
use surehook_core::model::builds::{BuildTarget, Update};
use surehook_outbox::{Database, DatabaseError};
use surehook_store::builds::rescues;

use super::heads::read_repository;

/// A rollback is noticed if it goes back by up to this many commits, pushes or tags.
const ROLLBACK_DEPTH_MAX: usize = 10;

/// The update with the commits around it, but without statuses. `None` if its event has expired, or if the repository
/// is needed and cannot be read.
pub(super) async fn surroundings(
    database: &Database,
    push: &BuildTarget,
) -> Result<Option<RescueEvidence>, DatabaseError> {
    let mut neighbors = rescues::with_neighbors(database, push, ROLLBACK_DEPTH_MAX).await?;
    let Some(own) = neighbors.iter().position(|update| update.target.event_id == push.event_id) else {
        return Ok(None);
    };
    let update = neighbors.swap_remove(own);
    let Some(earlier_commits) = earlier_commits(database, &update).await? else { return Ok(None) };
    Ok(Some(RescueEvidence {
        earlier_commits,
        update,
        neighbors,
        statuses: HashMap::new(),
        samples: Vec::new(),
        has_unread_source: false,
        sibling_rescued_at: None,
    }))
}

/// The repository also has the versions whose events have expired, or that predate surehook.
async fn earlier_commits(database: &Database, update: &Update) -> Result<Option<Vec<String>>, DatabaseError> {
    let repository_id = update.target.repository_id;
    if update.class.is_tag() {
        let Some(refs) = read_repository(database, repository_id, heads::list).await? else { return Ok(None) };
        let tags = refs.into_iter().filter(|heads| heads.class == update.class);
        return Ok(Some(tags.flat_map(|heads| heads.commits).take(ROLLBACK_DEPTH_MAX).collect()));
    }
    let mut commits = Vec::from_iter(update.previous_head.clone());
    // The history of an ordinary branch is mostly that of another branch.
    if let Some(previous) = update.previous_head.clone().filter(|_| update.class.is_special_branch()) {
        let read = move |git_dir: &Path, id| heads::ancestors(git_dir, id, &previous, ROLLBACK_DEPTH_MAX);
        let Some(ancestors) = read_repository(database, repository_id, read).await? else { return Ok(None) };
        commits.extend(ancestors);
    }
    Ok(Some(commits))
}
