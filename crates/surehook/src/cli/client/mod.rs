//! Runs use cases in this process or, with `--server`, through the API. Both return the same views, so a command prints
//! the same either way.

mod operations;
mod remote;

use clap::ArgMatches;
use clap::parser::ValueSource;
use surehook_app::alerts::doctor::{self, DoctorReport};
use surehook_app::builds::{self, BuildCheck, CheckExtent, CheckProgress};
use surehook_app::{App, AppError, Page, PageRequest};

use self::remote::Call;
pub(super) use self::remote::Remote;
use super::connect::with_app;
use super::{Cli, CliError, Command, Globals};

const PAGE_SIZE: u32 = 1_000;

/// The installation that a command works on.
#[derive(Clone, Copy)]
pub(super) enum Client<'a> {
    Local(&'a App),
    Remote(&'a Remote),
}

/// Runs `work` against the server or database that the options select.
pub(super) async fn with_client<T>(
    globals: &Globals,
    work: impl AsyncFnOnce(Client<'_>) -> Result<T, CliError>,
) -> Result<T, CliError> {
    match &globals.server {
        Some(url) => work(Client::Remote(&Remote::new(url, globals.server_token_file.clone()).await?)).await,
        None => with_app(globals, async |app| work(Client::Local(app)).await).await,
    }
}

impl<'a> Client<'a> {
    /// Local checks cannot fail, so this is not one of the [`operations`].
    pub(super) async fn doctor(self) -> Result<DoctorReport, AppError> {
        match self {
            Self::Local(app) => Ok(doctor::check(app).await),
            Self::Remote(remote) => remote.call(Call::new(http::Method::GET, &[&"doctor"])).await,
        }
    }

    /// Runs the check of an expected status to its end. Only a local one reports its progress.
    pub(super) async fn check_all_builds(
        self,
        name: &str,
        on_progress: &(dyn Fn(CheckProgress) + Sync),
    ) -> Result<BuildCheck, AppError> {
        match self {
            Self::Local(app) => builds::check_to_extent(app, name, CheckExtent::Complete, on_progress).await,
            Self::Remote(remote) => {
                let call = Call::new(http::Method::POST, &[&"endpoints", &name, &"check-builds"]);
                if let Ok(check) = remote.call(call.clone().body(serde_json::json!({ "complete": true }))).await {
                    return Ok(check);
                }
                // A proxy may end a long request, and an older server has only the brief check.
                let mut check: BuildCheck = remote.call(call).await?;
                if check.has_ended_early {
                    check.warnings.push("The request for the complete check failed, so run it on the server.".into());
                }
                Ok(check)
            }
        }
    }

    /// For a use case that the API does not have.
    pub(super) fn local(self) -> Result<&'a App, CliError> {
        match self {
            Self::Local(app) => Ok(app),
            Self::Remote(_) => Err(local_only()),
        }
    }
}

/// Reads a list to its end.
pub(super) async fn all_pages<T>(
    list: impl AsyncFn(PageRequest) -> Result<Page<T>, AppError>,
) -> Result<Vec<T>, AppError> {
    let mut all = Vec::new();
    let mut cursor = None;
    loop {
        let page = list(PageRequest { limit: PAGE_SIZE, cursor }).await?;
        all.extend(page.items);
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Ok(all);
        }
    }
}

/// Refuses a local-only command before it has any effect.
pub(super) fn check_supported(cli: &Cli) -> Result<(), CliError> {
    use Command::{Alert, Audit, Build, Delivery, Dlq, Endpoint, Event, Job, Repo, Tail, Token};
    match cli.command {
        Alert(_) | Audit(_) | Build(_) | Delivery(_) | Dlq(_) | Endpoint(_) | Event(_) | Job(_) | Repo(_) | Tail(_)
        | Token(_) => Ok(()),
        Command::Apply(_) | Command::Export | Command::Doctor | Command::Forge(_) | Command::Storage(_) => Ok(()),
        _ => require_local(&cli.globals),
    }
}

pub(super) fn require_local(globals: &Globals) -> Result<(), CliError> {
    if globals.server.is_some() { Err(local_only()) } else { Ok(()) }
}

/// Decides between a server and a local installation. A typed option overrides the environment, and services ignore
/// `SUREHOOK_SERVER`.
pub(super) fn select_installation(cli: &mut Cli, matches: &ArgMatches) -> Result<(), &'static str> {
    use Command::{Completions, Demo, Drill, ManPages, Receive, ReceiveRunner, Ring, Serve, Worker};
    if matches!(cli.command, Completions(_) | ManPages(_)) {
        return Ok(());
    }
    let is_service = matches!(cli.command, Serve(_) | Worker(_) | Demo(_) | Drill(_) | ReceiveRunner(_) | Ring(_))
        || matches!(&cli.command, Receive(args) if args.command.is_none());
    let remote = matches.value_source("server").filter(|_| cli.globals.server.as_deref() != Some(""));
    let remote = remote.filter(|source| !is_service || *source == ValueSource::CommandLine);
    let local = ["data", "database_url", "schema"].into_iter().filter_map(|id| matches.value_source(id)).max();
    // A configuration file does not conflict with a server, so that one shell can have variables for both.
    let prefers_file = remote < matches.value_source("config")
        || (matches!(cli.command, Command::Config(_)) && remote == Some(ValueSource::EnvVariable));
    if remote.is_none() || remote < local || prefers_file {
        cli.globals.server = None;
    } else if remote == local {
        return Err(
            "select either a server (--server, SUREHOOK_SERVER) or a local installation (--data, --database-url, \
                    --schema or their variables), not both",
        );
    }
    Ok(())
}

fn local_only() -> CliError {
    CliError::new(
        "This command needs direct access to the server's files or database, and cannot be used with --server.",
        "Run it on the server, without --server and SUREHOOK_SERVER.",
    )
}
