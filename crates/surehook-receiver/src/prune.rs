//! Deletes the files and payloads of old builds. Their rows remain, so their deliveries are never built again.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use surehook_runtime::{Database, DatabaseError};
use utoipa::ToSchema;
use uuid::Uuid;

use super::store;

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// Prunes the builds of one receiver.
pub struct Pruner {
    pub database: Database,
    pub data_dir: PathBuf,
    pub receiver_id: Uuid,
    /// The minimum time since a build ended.
    pub age: Duration,
}

/// The result of pruning.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct PrunedBuilds {
    pub pruned: u64,
    /// One message for each directory that could not be deleted. The next run tries again.
    pub failures: Vec<String>,
}

impl Pruner {
    /// Deletes each directory before it marks the row, so an interrupted run leaves no files behind for good.
    pub async fn run(&self) -> Result<PrunedBuilds, DatabaseError> {
        let mut result = PrunedBuilds::default();
        let mut after = 0;
        while let Some(build_id) = store::next_prunable(&self.database, self.receiver_id, self.age, after).await? {
            after = build_id;
            // The stored path is stale if the data directory has moved.
            let directory = self.data_dir.join("receive/builds").join(build_id.to_string());
            match remove(directory.clone()).await {
                Ok(()) => result.pruned += store::mark_pruned(&self.database, build_id).await?,
                Err(error) => result.failures.push(format!("Cannot delete {}: {error}.", directory.display())),
            }
        }
        Ok(result)
    }

    pub(super) async fn run_periodically(self) {
        loop {
            match self.run().await {
                Ok(PrunedBuilds { pruned, failures }) => match failures.first() {
                    Some(first) => tracing::warn!(pruned, failed = failures.len(), %first, "cannot prune some builds"),
                    None if pruned > 0 => tracing::info!(pruned, "pruned old builds"),
                    None => {}
                },
                Err(error) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "cannot prune builds; will retry");
                }
            }
            tokio::time::sleep(self.age.clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
        }
    }
}

async fn remove(directory: PathBuf) -> io::Result<()> {
    let remove = move || match fs::remove_dir_all(&directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            make_writable(&directory).and_then(|()| fs::remove_dir_all(&directory))
        }
        result => result,
    };
    surehook_core::blocking::run(remove).await?
}

/// Tools such as Go and Bazel leave read-only directories. Symbolic links are not followed.
fn make_writable(path: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(path)?.is_dir() {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))?;
    fs::read_dir(path)?.try_for_each(|entry| make_writable(&entry?.path()))
}
