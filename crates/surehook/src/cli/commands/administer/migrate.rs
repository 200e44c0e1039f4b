//! `surehook migrate`: applies pending migrations, or prints them as SQL.

use std::time::Duration;

use clap::Args;
use surehook_app::installation::migrations::{self, MigrationScript};
use surehook_app::wording::count;
use surehook_core::manual;
use surehook_store::postgres::Role;

use crate::cli::client::connect::{self, Connected};
use crate::cli::globals::Globals;
use crate::cli::output::{CliError, Out, warn};

/// Options of `migrate`.
#[derive(Clone, Copy, Debug, Args)]
#[command(after_help = format!("Examples:\n  \
    surehook migrate --database-url postgres://surehook@db/shop --schema surehook\n  \
    surehook migrate --print --schema surehook > surehook.sql\n\n\
    Services also apply pending migrations when they start. See {}.", manual::page("docs/guides/outbox.md#migrations")))]
pub(crate) struct MigrateArgs {
    /// Print an SQL script and change nothing: the pending migrations with --database-url, otherwise all of them
    #[arg(long)]
    print: bool,
    /// Migrate the tables of `surehook receive` instead
    #[arg(long)]
    pub(crate) receiver: bool,
}

pub(crate) async fn run(globals: &Globals, args: MigrateArgs, out: Out) -> Result<(), CliError> {
    let role = if args.receiver { Role::Receive } else { Role::Surehook };
    if args.print {
        let script = script(globals, role).await?;
        return out.verbatim(&script, || script.sql.trim_end().to_owned());
    }
    let connected = connect::connect_to_migrate(globals, role).await?;
    let location = connected.database.settings().to_string();
    let migrated = connected.migrated;
    // Connecting has warned if it applied migrations.
    if migrated.applied == 0 {
        warn_about_old_processes(&connected, role).await;
    }
    connected.close().await;
    out.one(&migrated, || match migrated.applied {
        0 => format!("No migrations are pending in {location}."),
        applied => format!("Applied {} in {location}.", count(applied, "migration", "migrations")),
    })
}

async fn script(globals: &Globals, role: Role) -> Result<MigrationScript, CliError> {
    if globals.database_url.is_none() {
        return Ok(migrations::full_script(globals.schema.as_ref(), role));
    }
    let connected = connect::connect_unmigrated(globals, role).await?;
    let script = migrations::pending_script(&connected.database, role).await;
    if script.is_ok() {
        warn_about_old_processes(&connected, role).await;
    }
    connected.close().await;
    Ok(script?)
}

async fn warn_about_old_processes(connected: &Connected, role: Role) {
    for warning in migrations::rolling_upgrade_warnings(&connected.database, role, Duration::ZERO).await {
        warn(&warning);
    }
}
