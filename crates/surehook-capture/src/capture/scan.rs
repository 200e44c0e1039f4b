//! The two parts of a scan: lists the repositories of a storage, and captures those that may have changed.

use surehook_core::blocking;
use surehook_store::forges::remotes;
use surehook_store::repositories::{self, Repository, RepositoryState};
use uuid::Uuid;

use super::capturer::{CaptureError, Captured, Capturer};
use super::run::interrupted;
use super::unchanged;

/// The followed repositories of the storage. Mirrors are left to their polls.
pub async fn list(capturer: &Capturer, storage_id: Uuid) -> Result<Vec<Repository>, CaptureError> {
    let mut all = repositories::list_of_storage(&capturer.database, storage_id).await?;
    let ids = Vec::from_iter(all.iter().map(|repository| repository.repository_id));
    let mirrors = remotes::mirrors_among(&capturer.database.session().await?, &ids).await?;
    all.retain(|repository| repository.state.is_followed() && !mirrors.contains(&repository.repository_id));
    Ok(all)
}

/// Captures a repository unless its fingerprint matches that of a capture that found nothing.
pub async fn capture_if_changed(capturer: &Capturer, repository: &Repository) -> Result<Captured, CaptureError> {
    let id = repository.repository_id;
    let row = (repository.last_sequence, repository.sequence_epoch);
    let git_dir = repository.git_dir(&capturer.storage_root);

    let wait = capturer.waits.begin(id);
    // Taken first, so that a change during the capture invalidates it.
    let fingerprint = blocking::run(move || unchanged::fingerprint(&git_dir)).await.map_err(interrupted)?.ok();
    drop(wait);

    if let Some(fingerprint) = &fingerprint
        && repository.state == RepositoryState::Active
        && capturer.unchanged.spares(id, fingerprint, row)
    {
        return Ok(Captured::default());
    }

    // Only a capture that found nothing shows that this fingerprint needs none.
    let outcome = capturer.capture(id).await;
    match (&outcome, fingerprint) {
        (Ok(result), Some(fingerprint)) if *result == Captured::default() => {
            capturer.unchanged.remember(id, fingerprint, row);
        }
        _ => capturer.unchanged.forget(id),
    }
    outcome
}
