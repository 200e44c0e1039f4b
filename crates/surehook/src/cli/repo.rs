//! `surehook repo`: repositories, made, looked at and removed; [`super::import`] follows those of others. Works on the data directory of this machine and on
//! the database, whether `serve` is running or not.

mod lifecycle;
pub(super) mod warnings;

use std::process::ExitCode;

use clap::{ArgGroup, Args, Subcommand};
use jiff::Timestamp;
use serde::Serialize;
use surehook_outbox::Database;
use surehook_outbox::error_chain;
use surehook_outbox::store::operate::database_time;
use uuid::Uuid;

use self::lifecycle::{DeleteFlags, Lifecycle};
use super::connect::{data_dir, with_database};
use super::endpoint::unknown_repository;
use super::import::{self, ImportArgs};
use super::output::{Out, cell, count, properties, table, when, when_or};
use super::{CliError, Globals};
use crate::capture::announce::Announcer;
use crate::config::urls;
use crate::git::backend::ObjectFormat;
use crate::git::name::RepoName;
use crate::repository::hosted::{self, HostingError, Storage};
use crate::repository::imported::Importer;
use crate::store::identity::{self, Overrides, RepositoryIdentity};
use crate::store::repositories::{self, Repository, RepositoryState};

/// Repositories.
#[derive(Debug, Subcommand)]
pub enum RepoCommand {
    /// Make an empty repository
    #[command(after_help = "Examples:\n  \
        surehook repo create app\n  \
        surehook repo create team/app\n\n\
        Then: git push http://127.0.0.1:8080/team/app.git main, with a token from `surehook token create --push team/app`.")]
    Create {
        /// Its name; groups are separated by slashes
        name: String,
        /// The hash of its object ids
        #[arg(long, value_name = "HASH", default_value = "sha1", value_parser = ["sha1", "sha256"])]
        object_format: String,
    },
    /// Follow a bare repository that somebody else writes to, where it lies
    #[command(after_help = "Examples:\n  \
        surehook repo import /srv/git/app.git\n  \
        surehook repo import /srv/git/team/app.git --name team/app\n\n\
        Run it as the owner of the repository or as root, with the same --data as `surehook serve`. What it changes there: \
        reflogs are kept (core.logAllRefUpdates), an id in the config, and a post-receive hook. `repo detach` undoes it.\n\
        After moving a repository, import its new path: it keeps its id and endpoints.")]
    Import(ImportArgs),
    /// Stop following an imported repository, and undo what that had changed in it
    #[command(after_help = "Example:\n  surehook repo detach team/app\n\n\
        The repository stays where it is. What was told of it stays readable, and goes out to the end.")]
    Detach {
        /// Its name
        name: String,
        /// Do not wait for running pushes; their webhooks may be lost
        #[arg(long)]
        force: bool,
    },
    /// List repositories, by name
    #[command(after_help = "Example:\n  surehook repo list --json")]
    List,
    /// Show a repository
    #[command(after_help = "Example:\n  surehook repo show team/app")]
    Show {
        /// Its name
        name: String,
    },
    /// Change a repository's default branch, or the URLs and id that its payloads report
    #[command(after_help = "Examples:\n  \
        surehook repo set team/app --default-branch develop\n  \
        surehook repo set team/app --web-url https://git.example.com/team/app --forge-id 42\n\n\
        An empty value (--web-url '') restores the default. Changes apply to later events.")]
    Set(SetArgs),
    /// Confirm that the refs that are gone from a held repository are meant to be gone
    #[command(after_help = "Example:\n  surehook repo confirm team/app\n\n\
        A repository is held when more than half of its refs (of 20 or more) vanish at once. Their deletion is told when \
        this is confirmed. To the contrary: bring the refs back, and it is active again by itself.")]
    Confirm {
        /// Its name
        name: String,
    },
    /// Rename a repository
    #[command(after_help = "Example:\n  surehook repo rename app team/app\n\n\
        Its id, history, endpoints and token grants stay with it. The old URL stops working.")]
    Rename {
        /// Its current name
        name: String,
        /// Its new name
        new_name: String,
    },
    /// Delete a hosted repository; it can be restored for 7 days
    #[command(
        after_help = "Examples:\n  surehook repo delete team/app\n  surehook repo delete team/app --purge --yes\n\n\
        On a terminal it asks first. Running pushes finish, and all recorded events are still delivered."
    )]
    Delete {
        /// Its name; with --purge, also the name or id of an already deleted repository
        name: String,
        /// Do not ask
        #[arg(long)]
        yes: bool,
        /// Erase its files now; this cannot be undone
        #[arg(long)]
        purge: bool,
        /// Do not wait for running pushes; their webhooks may be lost
        #[arg(long)]
        force: bool,
    },
    /// Restore a deleted repository with its id and endpoints
    #[command(
        after_help = "Examples:\n  surehook repo undelete team/app\n  surehook repo undelete team/app --name team/app-old"
    )]
    Undelete {
        /// Its name, or its id from `repo trash`; a name selects the most recent deletion
        repository: String,
        /// Restore it under this name
        #[arg(long, value_name = "NEW_NAME")]
        name: Option<String>,
    },
    /// List deleted repositories that can be restored
    #[command(after_help = "Example:\n  surehook repo trash --json")]
    Trash,
}

/// Options of `repo set`.
#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
#[non_exhaustive]
pub struct SetArgs {
    /// The repository
    pub name: String,
    /// The branch that clones check out and payloads report
    #[arg(long, value_name = "BRANCH", group = "change")]
    pub default_branch: Option<String>,
    /// Its web page; Jenkins and Argo CD match on this [default: PUBLIC_URL/NAME]
    #[arg(long, value_name = "URL", group = "change", value_parser = urls::web_url)]
    pub web_url: Option<String>,
    /// Where receivers clone it [default: PUBLIC_URL/NAME.git]
    #[arg(long, value_name = "URL", group = "change", value_parser = urls::clone_url)]
    pub clone_url: Option<String>,
    /// Where receivers clone it over SSH
    #[arg(long, value_name = "URL", group = "change", value_parser = urls::ssh_url)]
    pub ssh_url: Option<String>,
    /// Its numeric id on the forge; Woodpecker matches on this [default: assigned by surehook]
    #[arg(long, value_name = "NUMBER", group = "change", value_parser = parse_forge_id)]
    pub forge_id: Option<i64>,
}

/// Empty input gives 0, which restores the default.
fn parse_forge_id(text: &str) -> Result<i64, &'static str> {
    match text.trim() {
        "" => Ok(0),
        digits => digits.parse().ok().filter(|id| *id > 0).ok_or("expected a positive integer"),
    }
}

/// A repository with the identity that its payloads report.
#[derive(Serialize)]
struct Details {
    #[serde(flatten)]
    shown: Shown,
    /// Unknown if the repository is on another machine.
    default_branch: Option<String>,
    web_url: String,
    clone_url: String,
    ssh_url: Option<String>,
    forge_id: i64,
}

/// A row of `repositories`, with the names of its columns.
#[derive(Serialize)]
struct Shown {
    repository_id: Uuid,
    name: String,
    state: &'static str,
    state_reason: Option<String>,
    origin: &'static str,
    object_format: String,
    storage_id: Uuid,
    path: String,
    last_sequence: i64,
    sequence_epoch: Uuid,
    last_commit_sha: Option<String>,
    last_pushed_at: Option<Timestamp>,
    created_at: Timestamp,
    updated_at: Timestamp,
}

impl From<Repository> for Shown {
    fn from(repository: Repository) -> Self {
        Self {
            repository_id: repository.repository_id,
            name: repository.name,
            state: repository.state.as_str(),
            state_reason: repository.state_reason,
            origin: repository.origin.as_str(),
            object_format: repository.object_format,
            storage_id: repository.storage_id,
            path: String::from_utf8_lossy(&repository.path).into_owned(),
            last_sequence: repository.last_sequence,
            sequence_epoch: repository.sequence_epoch,
            last_commit_sha: repository.last_commit_sha,
            last_pushed_at: repository.last_pushed_at,
            created_at: repository.created_at,
            updated_at: repository.updated_at,
        }
    }
}

pub(super) async fn run(globals: &Globals, command: RepoCommand, out: Out) -> Result<ExitCode, CliError> {
    let lifecycle = async |database: &Database| {
        storage(globals, database).await.map(|storage| Lifecycle { database: database.clone(), storage, out })
    };
    with_database(globals, async |database| match command {
        RepoCommand::Create { name, object_format } => {
            let name = parse_name(&name)?;
            let format = if object_format == "sha256" { ObjectFormat::Sha256 } else { ObjectFormat::Sha1 };
            let id = storage(globals, database).await?.create(&name, format).await?;
            warnings::orphaned_endpoints(database, name.as_str()).await?;
            let details = details(database, name.as_str()).await?;
            out.one(&details, || {
                format!(
                    "Created repository {name} ({id}).\nPush to: {}\nCreate a token for it with: surehook token create --push {name}",
                    details.clone_url
                )
            })
        }
        RepoCommand::Import(args) => {
            let storage = storage(globals, database).await?;
            import::import(&Importer { storage: &storage, database }, &args, out).await
        }
        RepoCommand::List => list(database, out).await,
        RepoCommand::Trash => lifecycle::list_deleted(database, out).await,
        RepoCommand::Show { name } => show(database, &name, out).await,
        RepoCommand::Set(args) => set(globals, database, args, out).await,
        RepoCommand::Confirm { name } => confirm(globals, database, &name, out).await,
        RepoCommand::Rename { name, new_name } => lifecycle(database).await?.rename(&name, &new_name).await,
        RepoCommand::Detach { name, force } => lifecycle(database).await?.detach(&name, force).await,
        RepoCommand::Delete { name, yes, purge, force } => lifecycle(database).await?.delete(&name, DeleteFlags { yes, purge, force }).await,
        RepoCommand::Undelete { repository, name } => lifecycle(database).await?.undelete(&repository, name.as_deref()).await,
    })
    .await?;
    Ok(ExitCode::SUCCESS)
}

async fn set(globals: &Globals, database: &Database, args: SetArgs, out: Out) -> Result<(), CliError> {
    let SetArgs { name, default_branch, web_url, clone_url, ssh_url, forge_id } = args;
    let repository = find(database, &name).await?;
    if let Some(branch) = default_branch {
        storage(globals, database).await?.set_default_branch(&repository, branch.trim()).await?;
    }
    let changes = Overrides { web_url, clone_url, ssh_url, forge_id };
    identity::update(database, repository.repository_id, &changes).await?;
    show(database, &name, out).await
}

/// Tells of the deletions; the workers that deliver them look once a second.
async fn confirm(globals: &Globals, database: &Database, name: &str, out: Out) -> Result<(), CliError> {
    let repository = find(database, name).await?;
    let name = repository.name.clone();
    if repository.state != RepositoryState::Held {
        return Err(CliError::new(
            format!("{name} is {}, not held: there is nothing to confirm.", repository.state.as_str()),
            format!("Look at it with: surehook repo show {name}"),
        ));
    }
    let storage = storage(globals, database).await?;
    if storage.storage_id != repository.storage_id {
        return Err(HostingError::Elsewhere { name, root: storage.root }.into());
    }
    let announcer = Announcer::of_command(database, &storage.root);
    let announced = announcer.confirm_held(repository.repository_id).await.map_err(|error| {
        CliError::new(
            format!("{name} could not be announced: {}.", error_chain(&error)),
            "Nothing was confirmed; try again.",
        )
    })?;
    let result = serde_json::json!({ "name": name, "state": "active", "events": announced.events });
    out.one(&result, || {
        format!(
            "Repository {name} is active again; {} recorded.",
            count(announced.events as i64, "event was", "events were")
        )
    })
}

fn parse_name(name: &str) -> Result<RepoName, CliError> {
    RepoName::parse(name).map_err(|error| {
        CliError::new(format!("{name:?} is no name for a repository: {error}."), "For example: team/app")
    })
}

async fn find(database: &Database, name: &str) -> Result<Repository, CliError> {
    let name = name.strip_suffix(".git").unwrap_or(name);
    match repositories::find_by_name(database, name).await? {
        Some(repository) => Ok(repository),
        None => Err(unknown_repository(database, name).await?),
    }
}

async fn storage(globals: &Globals, database: &Database) -> Result<Storage, CliError> {
    super::installation::require_registered_storage(globals, database).await?;
    Ok(Storage::open(&data_dir(globals), database).await?)
}

impl From<HostingError> for CliError {
    fn from(error: HostingError) -> Self {
        let advice = match &error {
            HostingError::Folder { .. } => {
                "Run this as the account that runs `surehook serve`, with the same --data.".into()
            }
            HostingError::InDoubt(_) => "Mount its volume; nothing is made or removed until then.".into(),
            HostingError::NameTaken(name) => format!("Look at it with: surehook repo show {name}"),
            HostingError::Imported(name) => {
                format!("Stop following it with: surehook repo detach {name}. Its folder is yours to remove.")
            }
            HostingError::Elsewhere { .. } => {
                "Run this on the machine that serves it, with the same --data; `surehook doctor` lists the storages."
                    .into()
            }
            HostingError::Disk(_) => {
                "Is git installed, is there space, and is this the account that runs `surehook serve`?".into()
            }
            HostingError::Database(_) => "Is PostgreSQL running? `surehook doctor` looks closer.".into(),
        };
        Self::new(format!("{}.", error_chain(&error)), advice)
    }
}

async fn list(database: &Database, out: Out) -> Result<(), CliError> {
    let shown: Vec<Shown> = repositories::list(database).await?.into_iter().map(Shown::from).collect();
    let now = database_time(database).await?;
    out.list(&shown, "There are no repositories. Make one with: surehook repo create NAME", || {
        let mut table = table(&["NAME", "ORIGIN", "STATE", "LAST PUSH", "LAST COMMIT", "EVENTS", "CREATED"]);
        for repository in &shown {
            table.add_row([
                repository.name.clone(),
                repository.origin.to_owned(),
                repository.state.to_owned(),
                when_or(repository.last_pushed_at, now, "never"),
                repository.last_commit_sha.as_deref().map_or("-".into(), |sha| cell(sha, 13)),
                repository.last_sequence.to_string(),
                when(repository.created_at, now),
            ]);
        }
        table
    })
}

async fn details(database: &Database, name: &str) -> Result<Details, CliError> {
    let repository = find(database, name).await?;
    let identity = identity::resolve(&database.session().await?, repository.repository_id).await?;
    let Some(RepositoryIdentity { web_url, clone_url, ssh_url, forge_id, .. }) = identity else {
        return Err(unknown_repository(database, name).await?);
    };
    let default_branch = hosted::default_branch(database, &repository).await?;
    Ok(Details { shown: repository.into(), default_branch, web_url, clone_url, ssh_url, forge_id })
}

async fn show(database: &Database, name: &str, out: Out) -> Result<(), CliError> {
    let details = details(database, name).await?;
    let now = database_time(database).await?;
    out.one(&details, || words(&details, now))
}

fn words(details: &Details, now: Timestamp) -> String {
    let shown = &details.shown;
    let mut rows = vec![
        ("name", shown.name.clone()),
        ("id", shown.repository_id.to_string()),
        ("state", shown.state.to_owned()),
        ("origin", shown.origin.to_owned()),
        ("path", cell(&shown.path, 300)),
        ("default branch", cell(details.default_branch.as_deref().unwrap_or("-"), 300)),
        ("web URL", details.web_url.clone()),
        ("clone URL", details.clone_url.clone()),
        ("SSH URL", details.ssh_url.clone().unwrap_or_else(|| "-".into())),
        ("forge id", details.forge_id.to_string()),
        ("object ids", shown.object_format.clone()),
        ("last push", when_or(shown.last_pushed_at, now, "never")),
        ("last commit", shown.last_commit_sha.clone().unwrap_or_else(|| "-".into())),
        ("events", shown.last_sequence.to_string()),
        ("created", when(shown.created_at, now)),
    ];
    if shown.state != RepositoryState::Active.as_str() {
        rows.insert(3, ("why", shown.state_reason.clone().unwrap_or_else(|| "-".into())));
    }
    properties(&rows)
}
