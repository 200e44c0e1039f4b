//! `surehook backup` and `surehook restore`.

use std::path::PathBuf;

use clap::Args;
use surehook_app::App;
use surehook_app::backup::{self, BackupRequest, Restore};
use surehook_app::wording::count;
use surehook_git::owner::Owner;
use surehook_store::postgres::{Role, data_directory};

use super::connect::{connect_existing, connect_unmigrated, data_dir};
use super::output::Out;
use super::{CliError, Globals};

/// Options of `backup` and `restore`.
#[derive(Clone, Debug, Args)]
pub struct BackupArgs {
    /// Backup directory
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Accept a backup that lacks some hosted repositories, such as those of other servers
    #[arg(long)]
    partial: bool,
}

pub(super) async fn backup(globals: &Globals, args: BackupArgs, out: Out) -> Result<(), CliError> {
    let request = request(globals, &args)?;
    let connected = connect_existing(globals).await?;
    let app = App::new(connected.database.clone()).with_data_directory(data_dir(globals));
    let created = backup::create(&app, request).await;
    connected.close().await;
    out.with_warnings(&created?, |manifest| {
        let repositories = count(manifest.repositories, "repository", "repositories");
        let key = manifest
            .master_key_id
            .as_ref()
            .map(|id| format!("\nIts secrets need master key {id}, which it does not contain."))
            .unwrap_or_default();
        format!(
            "Backed up the database and {repositories} ({} bytes) to {}.{key}",
            manifest.bytes,
            args.directory.display()
        )
    })
}

pub(super) async fn restore(globals: &Globals, args: BackupArgs, out: Out) -> Result<(), CliError> {
    let restore = Restore::prepare(request(globals, &args)?, &data_dir(globals), globals.schema.as_ref())?;
    let connected = connect_unmigrated(globals, Role::Surehook).await?;
    let restored = restore.run(&connected.database).await;
    connected.close().await;
    let account = data_directory::account_of(&data_dir(globals)).unwrap_or_else(Owner::of_process).name();
    out.with_warnings(&restored?, |manifest| {
        let repositories = count(manifest.repositories, "repository", "repositories");
        format!(
            "Restored the database and {repositories} from the backup of {:.0}.\nThe data belongs to {account}. As that account, start the server with: surehook serve",
            manifest.database_time
        )
    })
}

/// Rejects a pooler before anything is connected or created.
fn request(globals: &Globals, args: &BackupArgs) -> Result<BackupRequest, CliError> {
    if let (Some(_), Some(pooler)) = (&globals.database_url, globals.pooler) {
        backup::require_direct_connection(pooler.into())?;
    }
    Ok(BackupRequest { directory: args.directory.clone(), partial: args.partial })
}
