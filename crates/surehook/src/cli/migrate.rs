//! `surehook migrate`: applies pending migrations, or prints them as SQL.

use std::process::ExitCode;

use clap::Args;
use serde_json::json;
use surehook_outbox::store::migrate::{self, Migrated};

use super::connect::{self, components};
use super::output::{Out, count};
use super::{CliError, Globals};
use crate::postgres::Role;

/// Options of `migrate`.
#[derive(Clone, Copy, Debug, Args)]
#[command(after_help = "Examples:\n  \
    surehook migrate --database-url postgres://surehook@db/shop --schema surehook\n  \
    surehook migrate --print --schema surehook > surehook.sql\n\n\
    Every other command also applies pending migrations. See docs/installation.md.")]
pub struct MigrateArgs {
    /// Print an SQL script and change nothing: the pending migrations with --database-url, otherwise all of them
    #[arg(long)]
    print: bool,
    /// Migrate the tables of `surehook receive` instead
    #[arg(long)]
    receiver: bool,
}

pub(super) async fn run(globals: &Globals, args: MigrateArgs, out: Out) -> Result<ExitCode, CliError> {
    let role = if args.receiver { Role::Receive } else { Role::Surehook };
    if args.print {
        let sql = script(globals, role).await?;
        out.one(&json!({ "sql": sql }), || sql.trim_end().to_owned())?;
        return Ok(ExitCode::SUCCESS);
    }
    let connected = connect::connect_to_migrate(globals, role).await?;
    let location = connected.database.settings().to_string();
    let applied = match connected.migrated {
        Migrated::Applied(applied) => i64::try_from(applied).unwrap_or(i64::MAX),
        Migrated::UpToDate => 0,
    };
    connected.close().await;
    out.one(&json!({ "applied": applied }), || match applied {
        0 => format!("No migrations are pending in {location}."),
        _ => format!("Applied {} in {location}.", count(applied, "migration", "migrations")),
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn script(globals: &Globals, role: Role) -> Result<String, CliError> {
    let Some(url) = &globals.database_url else {
        return Ok(migrate::script(globals.schema.as_ref(), components(role)));
    };
    let database = connect::connect_unmigrated(globals, url, role).await?;
    let script = migrate::pending_script(&database, components(role)).await;
    database.close().await;
    script.map_err(|error| CliError::of_database(error, database.settings()))
}
