//! Restores a backup into an empty data directory and an empty database.

use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use surehook_capture::repository::backup::copy_storage;
use surehook_capture::repository::hosted::STORAGE_DIRECTORY;
use surehook_core::model::message::Warning;
use surehook_git::owner::hand_over;
use surehook_outbox::store::installation::access;
use surehook_outbox::store::installation::migrate::OUTBOX;
use surehook_runtime::migrate;
use surehook_runtime::postgres::pause;
use surehook_runtime::{Database, Schema};
use surehook_store::installation;
use surehook_store::postgres::{data_directory, dump};

use super::{BackupManifest, BackupRequest, DUMP, REPOSITORIES, file_error, program_error, require_direct_connection};
use crate::installation::encryption;
use crate::{AppError, WithWarnings};

/// A validated restore. Validation needs no database, so a rejected request creates no embedded cluster.
pub struct Restore {
    source: PathBuf,
    storage_root: PathBuf,
    manifest: WithWarnings<BackupManifest>,
}

impl Restore {
    pub fn prepare(request: BackupRequest, data: &Path, schema: Option<&Schema>) -> Result<Self, AppError> {
        let manifest = BackupManifest::read(&request.directory)?;
        let warnings = Vec::from_iter(manifest.check_complete(&request)?.map(Warning::from));
        check_schema(&manifest, schema)?;
        let storage_root = data.join(STORAGE_DIRECTORY);
        // This removes only an empty directory.
        if std::fs::remove_dir(&storage_root).is_err() && storage_root.exists() {
            return Err(AppError::conflict(format!("{} is not empty.", storage_root.display()))
                .hint("Move its contents away, or restore into another --data."));
        }
        data_directory::create_for_restore(data, &request.directory, manifest.account.as_deref())
            .map_err(|error| file_error(data, &error))?;
        Ok(Self { source: request.directory, storage_root, manifest: WithWarnings { value: manifest, warnings } })
    }

    /// Restores into a database that has not been migrated. The slow steps come first, and can be repeated if they fail.
    ///
    /// The result is a copy, which contacts nobody until it is [resumed](crate::installation::resume). Servers and workers
    /// start on it only with `is_paused`.
    pub async fn run(mut self, database: &Database, is_paused: bool) -> Result<WithWarnings<BackupManifest>, AppError> {
        require_direct_connection(database.pooler())?;
        database.refuse_unknown_pooler().await?;
        let version = database.major_version().await?;
        if migrate::was_applied(database).await? {
            return Err(AppError::conflict("The database is not empty: it contains a surehook installation.").hint(
                "With the embedded server, use another --data. Otherwise create an empty database: CREATE DATABASE \
                 surehook ENCODING 'UTF8' TEMPLATE template0",
            ));
        }
        let staged = self.stage_repositories().await.map_err(|error| file_error(&self.storage_root, &error))?;
        let owner = migrate::prepare_restore(database, &[("outbox", OUTBOX)]).await;
        let owner = owner.map_err(|error| AppError::of_database(error, database.settings()))?;
        let file = self.source.join(DUMP);
        dump::restore(database.settings(), version, &file, owner.as_deref()).await.map_err(program_error)?;
        std::fs::rename(&staged, &self.storage_root).map_err(|error| file_error(&self.storage_root, &error))?;
        migrate::secure_restored(database, surehook_store::COMPONENTS).await?;
        // pg_restore commits asynchronously if that is the default.
        installation::flush_commits(database).await?;
        surehook_store::prepare(database).await?;
        pause::mark_as_copy(database).await?;
        surehook_store::repositories::recapture::begin(database).await?;
        if is_paused {
            surehook_store::installation::pause(database).await?;
        } else {
            surehook_store::installation::clear_pause(database).await?;
        }
        let is_pause_ignored = is_paused && crate::installation::has_delivering_worker(database).await?;
        surehook_store::installation::leases::release_all(database).await?;
        surehook_store::installation::self_checks::remove_all(database).await?;
        if is_pause_ignored {
            return Err(AppError::conflict(
                "The backup was restored and paused, but a running worker may have sent from it.",
            )
            .hint("Stop the servers and workers of this database."));
        }
        let notices = access::access_notices(database).await?;
        self.manifest.warnings.extend(notices.iter().map(|notice| Warning::from(notice.to_string())));
        if let Err(error) = encryption::require_key(database).await {
            self.manifest.warnings.push(error.with_hint().into());
        }
        Ok(self.manifest)
    }

    /// Copies the repositories next to their destination, replacing the copy of an interrupted restore.
    async fn stage_repositories(&self) -> io::Result<PathBuf> {
        let staged = self.storage_root.with_extension("restoring");
        if staged.exists() {
            std::fs::remove_dir_all(&staged)?;
        }
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&staged)?;
        copy_storage(&self.source.join(REPOSITORIES), &staged).await?;
        hand_over(&staged)?;
        Ok(staged)
    }
}

/// A dump names its schema in every statement, so it cannot be restored into another one.
fn check_schema(manifest: &BackupManifest, schema: Option<&Schema>) -> Result<(), AppError> {
    if manifest.schema == schema.map(ToString::to_string) {
        return Ok(());
    }
    Err(match &manifest.schema {
        Some(schema) => AppError::invalid(format!("This is a backup of the schema {schema}."))
            .hint(format!("Restore it with --schema {schema}. ALTER SCHEMA can rename it afterwards.")),
        None => AppError::invalid("This is a backup of a whole database, not of one schema.")
            .hint("Restore it without --schema and SUREHOOK_SCHEMA."),
    })
}
