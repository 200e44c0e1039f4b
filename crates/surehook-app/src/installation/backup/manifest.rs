//! The manifest of a backup. It is written last, so a directory without one is not a backup.

use std::io;
use std::path::Path;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::BackupRequest;
use crate::AppError;
use crate::wording::count;

pub(super) const FORMAT: u32 = 1;
const FILE_NAME: &str = "backup.json";

/// The contents of a backup.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BackupManifest {
    /// The version of the backup format.
    pub(crate) format: u32,
    /// The version of surehook that wrote it.
    pub(crate) surehook: String,
    /// The time of the database snapshot. The repositories were copied later.
    pub database_time: Timestamp,
    /// The number of repositories.
    pub repositories: u64,
    /// The number of files copied from the storage.
    pub(crate) files: u64,
    /// The total size of those files.
    pub bytes: u64,
    /// Hosted repositories that the database lists and the backup lacks.
    #[serde(default)]
    pub(crate) omitted: Vec<String>,
    /// The only schema in the dump. Null if the dump holds the whole database.
    pub(crate) schema: Option<String>,
    /// The key that encrypts the secrets in the dump. The key itself is not in the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_key_id: Option<String>,
    /// The account that owned the data directory.
    pub(crate) account: Option<String>,
}

impl BackupManifest {
    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        std::fs::write(directory.join(FILE_NAME), serde_json::to_string_pretty(self)?)?;
        Ok(rustix::fs::syncfs(std::fs::File::open(directory)?)?)
    }

    pub(super) fn read(directory: &Path) -> Result<Self, AppError> {
        let invalid = |error: &dyn std::error::Error| {
            AppError::invalid(format!("{} is not a backup: cannot read {FILE_NAME}: {error}.", directory.display()))
                .hint("Pass the directory of a completed backup.")
        };
        let text = std::fs::read_to_string(directory.join(FILE_NAME)).map_err(|error| invalid(&error))?;
        let manifest: Self = serde_json::from_str(&text).map_err(|error| invalid(&error))?;
        if manifest.format != FORMAT {
            return Err(AppError::invalid(format!("Backup format {} is not supported.", manifest.format))
                .hint(format!("Restore it with version {} or later.", manifest.surehook)));
        }
        Ok(manifest)
    }

    /// Fails if repositories are missing, or returns a warning if the request allows that.
    pub(super) fn check_complete(&self, request: &BackupRequest) -> Result<Option<String>, AppError> {
        let Some(first) = self.omitted.first() else { return Ok(None) };
        let problem = format!(
            "The backup in {} is incomplete: it lacks {} (first: {first}; all are listed in {FILE_NAME}).",
            request.directory.display(),
            count(self.omitted.len(), "hosted repository", "hosted repositories"),
        );
        if request.partial {
            return Ok(Some(problem));
        }
        Err(AppError::conflict(problem).hint(
            "They were not in the data directory (--data). If other servers host them, back up each server. Pass \
             --partial to accept an incomplete backup.",
        ))
    }
}
