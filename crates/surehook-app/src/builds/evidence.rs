//! Gathers the facts that can speak against a rescue, from the database and the repository.

use std::collections::HashMap;
use std::path::Path;

use surehook_capture::repository::heads;
use surehook_core::model::builds::Update;
use surehook_core::model::builds::rescue::{AuthorHistory, RescueEvidence};
use surehook_runtime::{Database, DatabaseError};

use super::heads::read_repository;
use super::sql::expected::ExpectedBuild;
use super::sql::rescues;

/// A rollback is noticed if it goes back by up to this many commits, pushes or tags.
const ROLLBACK_DEPTH_MAX: usize = 10;
/// The commits that are searched for an author's earlier ones.
const AUTHOR_DEPTH_MAX: usize = 1_000;
/// An author's precedent must be among this many of their latest commits, so a wrong one cannot cause rescues for ever.
const AUTHOR_COMMITS_MAX: usize = 20;
/// The most of those whose statuses are read.
const AUTHOR_SAMPLES_MAX: usize = 5;

/// The update with the commits around it, but without statuses. `None` if its event has expired, or if the repository
/// is needed and cannot be read.
pub(super) async fn surroundings(
    database: &Database,
    build: &ExpectedBuild,
) -> Result<Option<RescueEvidence>, DatabaseError> {
    let push = &build.push;
    let mut neighbors = rescues::with_neighbors(database, push, ROLLBACK_DEPTH_MAX).await?;
    let Some(own) = neighbors.iter().position(|update| update.target.event_id == push.event_id) else {
        return Ok(None);
    };
    let update = neighbors.swap_remove(own);

    let Some(earlier_commits) = earlier_commits(database, &update).await? else { return Ok(None) };

    let mut author = None;
    if update.is_pusher_unknown && !earlier_commits.is_empty() {
        let Some(history) = author_history(database, build, &update).await? else { return Ok(None) };
        author = Some(history);
    }

    Ok(Some(RescueEvidence {
        author,
        earlier_commits,
        update,
        neighbors,
        statuses: HashMap::new(),
        samples: Vec::new(),
        has_unread_source: false,
        sibling_rescued_at: None,
    }))
}

/// Finds the commits by the author of the update's head, and selects those whose statuses are read. `None` if the
/// repository cannot be read.
async fn author_history(
    database: &Database,
    build: &ExpectedBuild,
    update: &Update,
) -> Result<Option<AuthorHistory>, DatabaseError> {
    let head = build.push.commit_sha.clone();
    let read = move |git_dir: &Path, id| {
        heads::by_same_author(git_dir, id, &head, AUTHOR_DEPTH_MAX).zip(heads::list(git_dir, id))
    };
    let Some((commits, refs)) = read_repository(database, build.push.repository_id, read).await? else {
        return Ok(None);
    };
    let tags = refs.into_iter().filter(|heads| heads.class.is_tag());
    let mut tagged = Vec::from_iter(tags.flat_map(|heads| heads.commits));

    let earlier = commits.iter().filter(|commit| !update.inner_commits.contains(commit));
    let mut sampled = Vec::from_iter(earlier.cloned());
    if update.class.is_tag() {
        // Only the build of another tag is a precedent for a tag.
        sampled.retain(|commit| tagged.contains(commit));
        tagged.clear();
    }

    sampled.truncate(AUTHOR_COMMITS_MAX);
    let doubtful = rescues::without_own_build(database, build, &sampled).await?;
    sampled.retain(|commit| !doubtful.contains(commit));
    sampled.truncate(AUTHOR_SAMPLES_MAX);

    tagged.retain(|commit| sampled.contains(commit));
    Ok(Some(AuthorHistory { commits, sampled, tagged }))
}

/// The commits to which a person may have rolled back, or `None` if the repository cannot be read. Unlike the events,
/// the repository also has the versions that are past retention, or that predate surehook.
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
