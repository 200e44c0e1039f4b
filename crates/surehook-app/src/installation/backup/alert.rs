//! Opens the alert `backup_failed`, and resolves it after the next backup of the same storage.
//!
//! Neither can fail a backup or hide its error. The database may be unavailable, read-only, or of an earlier format.

use surehook_capture::capture::storage::read_id;
use surehook_capture::repository::backup::coverage::storages_elsewhere;
use surehook_core::config::node_name;
use surehook_core::model::alerts::problem::{Kind, Problem};
use surehook_store::alerts;

use crate::{App, AppError};

/// The subject if the data directory has no storage of this database, as when its volume is not mounted. Any backup
/// resolves that alert.
const UNKNOWN_STORAGE: &str = "backup";

/// Opens the alert for an error of [`create`](super::create) that nobody has seen.
pub async fn report_failure(app: &App, failure: &AppError) {
    if let Err(error) = open(app, failure).await {
        tracing::warn!(%error, "cannot open an alert for the failed backup");
    }
}

pub(super) async fn report_success(app: &App) {
    if let Err(error) = resolve(app).await {
        tracing::debug!(%error, "cannot resolve the alert of an earlier backup");
    }
}

async fn open(app: &App, failure: &AppError) -> Result<(), AppError> {
    let details = format!("the backup on {} has failed: {failure}", node_name());
    let problem = Problem::new(Kind::BackupFailed, subject(app).await?, "", details);
    alerts::raise(&app.database.session().await?, &problem).await?;
    Ok(())
}

async fn resolve(app: &App) -> Result<(), AppError> {
    let storage = subject(app).await?;
    let session = app.database.session().await?;
    for subject in [storage.as_str(), UNKNOWN_STORAGE] {
        alerts::clear(&session, Kind::BackupFailed, subject).await?;
    }
    Ok(())
}

/// Each server backs up its own storage, so the success of one must not resolve the failure of another.
async fn subject(app: &App) -> Result<String, AppError> {
    let root = app.storage_root()?;
    let is_registered = storages_elsewhere(&app.database, &root).await?.is_empty();
    Ok(match read_id(&root) {
        Ok(Some(storage_id)) if is_registered => storage_id.to_string(),
        _ => UNKNOWN_STORAGE.to_owned(),
    })
}
