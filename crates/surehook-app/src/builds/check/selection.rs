//! Leaves archived and dormant repositories out of a check, without a request for each of them.
//!
//! The listing dates only pushes, so one search of each connection finds the pull requests from forks.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use surehook_forge::ListedPull;
use surehook_runtime::DatabaseError;
use uuid::Uuid;

use super::CheckRun;
use crate::builds::reader::ReadError;
use crate::builds::sql::samples::SampledRepository;

/// The repositories in an endpoint's scopes, by what a check does with them.
#[derive(Default)]
pub(super) struct Selection {
    pub(super) active: Vec<SampledRepository>,
    /// They have had no recent push, and the search has not ruled out a pull request.
    pub(super) possibly_dormant: Vec<SampledRepository>,
    pub(super) archived: i64,
    pub(super) dormant: i64,
}

pub(super) async fn select(run: &CheckRun<'_>, all: Vec<SampledRepository>) -> Result<Selection, DatabaseError> {
    let mut selection = Selection::default();
    let mut searches = HashMap::new();
    for repository in all {
        if repository.is_archived {
            selection.archived += 1;
            continue;
        }

        // The listing of a paused connection can be of any age.
        let is_paused = repository.is_paused || run.is_installation_paused;
        let needs_search = !is_paused && run.lacks_recent_push(&repository);
        let Some(connection_id) = repository.connection_id.filter(|_| needs_search) else {
            selection.active.push(repository);
            continue;
        };

        let found = match searches.entry(connection_id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(search_in_time(run, connection_id).await?),
        };
        match found {
            Some(pulls) if !pulls.iter().any(|pull| belongs_to(pull, &repository)) => selection.dormant += 1,
            _ => selection.possibly_dormant.push(repository),
        }
    }
    Ok(selection)
}

/// The open pull requests that have changed recently. `None` if the search fails, or finds too many.
async fn search_in_time(run: &CheckRun<'_>, connection_id: Uuid) -> Result<Option<Vec<ListedPull>>, DatabaseError> {
    // The other half is for the active repositories.
    let time_max = run.remaining_time().unwrap_or_default() / 2;
    match tokio::time::timeout(time_max, Box::pin(search(run, connection_id))).await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(ReadError::Database(error))) => Err(error),
        // The reads of the repositories report a forge that fails.
        Ok(Err(ReadError::Forge(_))) | Err(_) => Ok(None),
    }
}

async fn search(run: &CheckRun<'_>, connection_id: Uuid) -> Result<Option<Vec<ListedPull>>, ReadError> {
    Ok(run.client_of(connection_id).await?.open_pull_requests(run.active_since()).await?)
}

fn belongs_to(pull: &ListedPull, repository: &SampledRepository) -> bool {
    match pull.repository_id {
        Some(id) => repository.upstream_id == Some(id),
        None => pull.repository_name.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(&repository.name)),
    }
}
