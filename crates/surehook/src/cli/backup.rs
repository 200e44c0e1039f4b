//! `surehook backup` and `surehook restore`: the database and the repositories, in the one order that loses nothing.
//!
//! The database goes first. Refs that are newer than it are told when it is back, under the ids that they had. The other way
//! round it would know of pushes that the refs lack.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use serde::{Deserialize, Serialize};
use surehook_outbox::error_chain;
use surehook_outbox::store::operate::database_time;
use surehook_outbox::store::{ConnectionSettings, migrate};
use surehook_outbox::{Database, Pooler};

use super::connect::{connect_existing, data_dir, in_schema, pooler};
use super::installation::require_registered_storage;
use super::output::{Out, count};
use super::{CliError, Globals};
use crate::config::file::DatabaseConfig;
use crate::git::owner::hand_over;
use crate::postgres::{self, EmbeddedError, Role, dump};
use crate::repository::backup::{Copied, copy_storage, coverage};
use crate::store::installation;

/// Options of `backup` and `restore`.
#[derive(Clone, Debug, Args)]
pub struct BackupArgs {
    /// The folder of the backup
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Accept a backup that lacks some hosted repositories, such as those of other servers
    #[arg(long)]
    partial: bool,
}

const DUMP: &str = "database.dump";
const REPOSITORIES: &str = "repositories";
/// Written last: a folder without it is no backup.
const MANIFEST: &str = "backup.json";
const FORMAT: u32 = 1;

/// What a backup holds.
#[derive(Debug, Serialize, Deserialize)]
struct Manifest {
    format: u32,
    surehook: String,
    /// The database is as it was then; the repositories are newer.
    database_time: jiff::Timestamp,
    repositories: u64,
    files: u64,
    bytes: u64,
    /// Hosted repositories that the database lists and the backup lacks.
    #[serde(default)]
    omitted: Vec<String>,
    /// The only schema in the dump. `None`: the dump holds the whole database.
    schema: Option<String>,
}

/// Writes a backup while everything goes on.
pub(super) async fn backup(globals: &Globals, args: BackupArgs, out: Out) -> Result<ExitCode, CliError> {
    let to = &args.folder;
    needs_a_session(globals)?;
    let connected = connect_existing(globals).await?;
    let taken = async {
        if !args.partial {
            require_registered_storage(globals, &connected.database).await?;
        }
        make_private(to)?;
        let taken = take(&connected.database, &data_dir(globals).join(REPOSITORIES), to).await;
        // This command created the directory. If it cannot be removed, the missing manifest still marks it as unusable.
        taken.inspect_err(|_| drop(std::fs::remove_dir_all(to)))
    };
    let taken: Result<Manifest, CliError> = taken.await;
    connected.close().await;
    let manifest = taken?;
    check_complete(&manifest, &args)?;
    out.one(&manifest, || {
        format!(
            "{}: the database of {}, and {} repositories of then or later ({} bytes).",
            to.display(),
            manifest.database_time,
            manifest.repositories,
            manifest.bytes
        )
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn take(database: &Database, from: &Path, to: &Path) -> Result<Manifest, CliError> {
    let _layout = crate::repository::hosted::freeze_layout(from).await.map_err(|error| unusable(from, &error))?;
    let expected = coverage::hosted(database).await?;
    let database_time = database_time(database).await?;
    let server = database.major_version().await?;
    let client = dump::dump_with(database.settings(), server, &to.join(DUMP)).await.map_err(not_dumped)?;
    if client != server {
        eprintln!(
            "warning: pg_dump {client} wrote this backup, so restoring it may need PostgreSQL {client} or later. Install \
             pg_dump {server} to match the server."
        );
    }
    let copy = to.join(REPOSITORIES);
    let Copied { repositories, files, bytes } =
        copy_storage(from, &copy).await.map_err(|error| unusable(from, &error))?;
    let omitted = coverage::omitted(database, expected, &copy).await?;
    let surehook = env!("CARGO_PKG_VERSION").to_owned();
    let schema = database.settings().schema().map(ToString::to_string);
    let manifest = Manifest { format: FORMAT, surehook, database_time, repositories, files, bytes, omitted, schema };
    write_manifest(to, &manifest).map_err(|error| unusable(to, &error))?;
    Ok(manifest)
}

/// An incomplete backup is kept, because one lost repository must not leave the others without a backup.
fn check_complete(manifest: &Manifest, args: &BackupArgs) -> Result<(), CliError> {
    let Some(first) = manifest.omitted.first() else { return Ok(()) };
    let omitted = i64::try_from(manifest.omitted.len()).unwrap_or(i64::MAX);
    let problem = format!(
        "The backup in {} is incomplete: it lacks {} (first: {first}; all are listed in {MANIFEST}).",
        args.folder.display(),
        count(omitted, "hosted repository", "hosted repositories"),
    );
    if args.partial {
        eprintln!("warning: {problem}");
        return Ok(());
    }
    Err(CliError::new(
        problem,
        "They were not in the data directory (--data). If other servers host them, back up each server. Pass --partial \
         to accept an incomplete backup.",
    ))
}

/// Fills an empty data directory and an empty database from a backup.
pub(super) async fn restore(globals: &Globals, args: BackupArgs, out: Out) -> Result<ExitCode, CliError> {
    let from = &args.folder;
    needs_a_session(globals)?;
    let manifest = read_manifest(from)?;
    check_complete(&manifest, &args)?;
    check_schema(&manifest, globals)?;
    let place = data_dir(globals).join(REPOSITORIES);
    // Removes the folder if it is empty, and only then.
    if std::fs::remove_dir(&place).is_err() && place.exists() {
        return Err(CliError::new(
            format!("{} is not empty.", place.display()),
            "Restore into another --data, or move what is there away first.",
        ));
    }
    let own = match &globals.database_url {
        Some(_) => None,
        None => Some(postgres::open(&data_dir(globals), Role::Surehook).await.map_err(not_dumped)?),
    };
    let settings = match &own {
        Some(own) => ConnectionSettings::parse(own.url()),
        None => ConnectionSettings::with_environment(globals.database_url.as_deref().unwrap_or_default()),
    };
    let database = Database::connect_with(Pooler::None, in_schema(globals, settings?), "surehook", 2)?;
    let filled = fill(&database, from, &place).await;
    database.close().await;
    if let Some(own) = &own
        && let Err(error) = own.stop().await
    {
        tracing::warn!(error = &error as &dyn std::error::Error, "PostgreSQL could not be ended");
    }
    filled?;
    out.one(&manifest, || {
        format!(
            "Restored what {} knew at {}. `surehook serve` goes on from there.",
            from.display(),
            manifest.database_time
        )
    })?;
    Ok(ExitCode::SUCCESS)
}

/// A dump names its schema in every statement, so it cannot be restored into another one.
fn check_schema(manifest: &Manifest, globals: &Globals) -> Result<(), CliError> {
    if manifest.schema == globals.schema.as_ref().map(ToString::to_string) {
        return Ok(());
    }
    Err(match &manifest.schema {
        Some(schema) => CliError::new(
            format!("This is a backup of the schema {schema}."),
            format!("Restore it with --schema {schema}. ALTER SCHEMA can rename it afterwards."),
        ),
        None => CliError::new(
            "This is a backup of a whole database, not of one schema.",
            "Restore it without --schema and SUREHOOK_SCHEMA.",
        ),
    })
}

/// pg_dump and pg_restore change settings of their session; a pooler would hand these on to whoever comes next.
fn needs_a_session(globals: &Globals) -> Result<(), CliError> {
    if globals.database_url.is_some() && pooler(globals, &DatabaseConfig::default()) != Pooler::None {
        return Err(CliError::new(
            "pg_dump and pg_restore do not work through a pooler in transaction mode.",
            "Give this command the address of PostgreSQL itself, with --pooler none.",
        ));
    }
    Ok(())
}

/// What may take long and fail comes first, and can be begun again.
async fn fill(database: &Database, from: &Path, place: &Path) -> Result<(), CliError> {
    database.refuse_unknown_pooler().await?;
    let version = database.major_version().await?;
    if migrate::was_applied(database).await? {
        return Err(CliError::new(
            "The database is not empty: it has the tables of surehook.",
            "Restore into an empty one: CREATE DATABASE surehook ENCODING 'UTF8' TEMPLATE template0. If it is surehook's own, into another --data.",
        ));
    }
    let unfinished = place.with_extension("restoring");
    let copied = async {
        if unfinished.exists() {
            std::fs::remove_dir_all(&unfinished)?;
        }
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&unfinished)?;
        copy_storage(&from.join(REPOSITORIES), &unfinished).await?;
        hand_over(&unfinished)
    };
    copied.await.map_err(|error| unusable(place, &error))?;
    migrate::create_schema(database).await.map_err(|error| CliError::of_database(error, database.settings()))?;
    dump::restore_with(database.settings(), version, &from.join(DUMP)).await.map_err(not_dumped)?;
    std::fs::rename(&unfinished, place).map_err(|error| unusable(place, &error))?;
    migrate::secure_functions(database).await?;
    // pg_restore commits asynchronously if that is the default.
    installation::flush_commits(database).await?;
    crate::store::prepare(database).await?;
    Ok(surehook_outbox::store::repeats::note_database_restored(database).await?)
}

fn make_private(folder: &Path) -> Result<(), CliError> {
    // It holds tokens' hashes and endpoints' secrets.
    std::fs::DirBuilder::new().mode(0o700).create(folder).map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => CliError::new(
            format!("{} is there already.", folder.display()),
            "Name a folder that is not there yet; each backup has its own.",
        ),
        _ => unusable(folder, &error),
    })
}

fn write_manifest(folder: &Path, manifest: &Manifest) -> std::io::Result<()> {
    let text = serde_json::to_string_pretty(manifest).map_err(std::io::Error::other)?;
    std::fs::write(folder.join(MANIFEST), text)?;
    Ok(rustix::fs::syncfs(std::fs::File::open(folder)?)?)
}

fn read_manifest(folder: &Path) -> Result<Manifest, CliError> {
    let wrong = |problem: String| CliError::new(problem, "Name the folder that `surehook backup` made, whole.");
    let path = folder.join(MANIFEST);
    let text =
        std::fs::read_to_string(&path).map_err(|error| wrong(format!("{} is no backup: {error}.", path.display())))?;
    let manifest: Manifest =
        serde_json::from_str(&text).map_err(|error| wrong(format!("{} cannot be read: {error}.", path.display())))?;
    if manifest.format != FORMAT {
        return Err(wrong(format!(
            "{} was made by surehook {}, in another format.",
            path.display(),
            manifest.surehook
        )));
    }
    Ok(manifest)
}

fn not_dumped(error: EmbeddedError) -> CliError {
    CliError::new(format!("{}.", error_chain(&error)), "Correct that, and run the command again.")
}

fn unusable(path: &Path, error: &std::io::Error) -> CliError {
    CliError::new(
        format!("{} cannot be used: {error}.", path.display()),
        "Is there room, and may this user write there?",
    )
}
