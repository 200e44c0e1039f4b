//! `surehook endpoint`: who is told, and how.

mod limits;
mod probe;
mod routing;
mod set;
mod show;

use std::process::ExitCode;

use clap::Subcommand;
use serde::Serialize;
use surehook_outbox::Database;
use surehook_outbox::model::endpoint::{Endpoint, Scope};
use surehook_outbox::store::endpoints::{self, EndpointError, Removed};

pub(super) use self::limits::LimitArgs;
pub use self::probe::TestArgs;
pub(super) use self::routing::{RoutingArgs, split_url};
pub use self::set::SetArgs;
pub(super) use self::show::{Made, show};
use super::backfill::{self, BackfillArgs};
use super::connect::{tell_workers, with_database};
use super::endpoint_add::{self, AddArgs};
use super::output::{Out, count};
use super::{CliError, Globals};
use crate::store::{lookup, repositories};

/// Endpoints.
#[derive(Debug, Subcommand)]
pub enum EndpointCommand {
    /// Add an endpoint; it is told of every push from then on
    #[command(after_help = "Examples:\n  \
        surehook endpoint add ci --repo team/app --url https://ci.example.com/hook\n  \
        surehook endpoint add jenkins --repo team/app --format github --branch main --url https://ci.example.com/github-webhook/\n  \
        surehook endpoint add job --repo team/app --url 'https://ci.example.com/build?commit={{ after }}'\n  \
        surehook endpoint add audit --repo '*' --url https://audit.example.com/ --secret-file secret.txt\n  \
        surehook endpoint add local --repo 'team/*' --url http://127.0.0.1:9000/ --allow-private\n  \
        surehook endpoint add ci2 --repo team/app --url https://ci2.example.com/hook --backfill 7d\n  \
        surehook endpoint add pager --alerts --format pagerduty --secret-file routing-key.txt\n\n\
        Without a secret one is made and shown this once. The format cannot be changed later: add another endpoint for it.")]
    Add(Box<AddArgs>),
    /// Tell an endpoint of earlier events that it was not told of, in their order, by a job
    #[command(after_help = "Examples:\n  \
        surehook endpoint backfill ci --since 7d --dry-run\n  \
        surehook endpoint backfill ci --since 2026-01-31T08:00:00Z --rate 20\n\n\
        Nothing is told twice: a second time it finds what is still missing. What is pushed meanwhile waits until the older ones of\n\
        its repository are enqueued. Like every job it can be watched, cancelled and resumed: surehook job --help")]
    Backfill(BackfillArgs),
    /// List endpoints, by name
    #[command(after_help = "Example:\n  surehook endpoint list --json")]
    List {
        /// Also those that were removed
        #[arg(long)]
        removed: bool,
    },
    /// Show an endpoint with all its settings; its secret is not shown
    #[command(after_help = "Example:\n  surehook endpoint show ci")]
    Show {
        /// Its name or id
        name: String,
    },
    /// Change settings of an endpoint; what is not named stays
    #[command(after_help = "Examples:\n  \
        surehook endpoint set ci --url https://ci2.example.com/hook --timeout 20s\n  \
        surehook endpoint set ci --allow-private true\n  \
        surehook endpoint set ci --secret-next-file new.txt     sign with both while the receiver changes over\n  \
        surehook endpoint set ci --end-rotation                 then with the new one alone")]
    Set(Box<SetArgs>),
    /// Hold every delivery to an endpoint; they wait until it is resumed
    #[command(after_help = "Example:\n  surehook endpoint pause ci --reason \"CI moves house\"")]
    Pause {
        /// Its name or id
        name: String,
        /// Why, for whoever looks at it later
        #[arg(long, value_name = "TEXT", default_value = "paused by an operator")]
        reason: String,
    },
    /// Let deliveries go out again
    #[command(after_help = "Example:\n  surehook endpoint resume ci")]
    Resume {
        /// Its name or id
        name: String,
    },
    /// Remove an endpoint; what it has not received yet is cancelled
    #[command(
        after_help = "Example:\n  surehook endpoint remove ci\n\nIts history and its dead letters stay readable."
    )]
    Remove {
        /// Its name or id
        name: String,
    },
    /// Send a ping or the latest push now, and print the request and the response
    #[command(after_help = "Examples:\n  \
        surehook endpoint test ci\n  \
        surehook endpoint test ci --latest\n\n\
        The request is sent from this machine, and is neither recorded nor retried. Exits with 1 if it is not accepted.\n\
        Read the response body: some receivers return 2xx for a request that they ignore.")]
    Test(TestArgs),
}

pub(super) async fn run(globals: &Globals, command: EndpointCommand, out: Out) -> Result<ExitCode, CliError> {
    with_database(globals, async |database| match command {
        EndpointCommand::Add(args) => endpoint_add::add(database, *args, out).await,
        EndpointCommand::Backfill(args) => backfill::run(database, args, out).await,
        EndpointCommand::List { removed } => show::list(database, removed, out).await,
        EndpointCommand::Show { name } => {
            let endpoint = find(database, &name).await?;
            show(database, endpoint, Made::default(), out).await
        }
        EndpointCommand::Set(args) => set::set(database, *args, out).await,
        EndpointCommand::Pause { name, reason } => {
            find(database, &name).await?;
            let endpoint = endpoints::pause(database, &name, &reason).await?;
            out.one(&endpoint, || {
                format!("Endpoint {name} is paused: {reason}\nIts deliveries wait. Let them go out with: surehook endpoint resume {name}")
            })
        }
        EndpointCommand::Test(args) => probe::run(database, args, out).await,
        EndpointCommand::Resume { name } => {
            find(database, &name).await?;
            let endpoint = endpoints::resume(database, &name).await?;
            tell_workers(database).await;
            out.one(&endpoint, || format!("Endpoint {name} is active: what waited goes out now."))
        }
        EndpointCommand::Remove { name } => {
            find(database, &name).await?;
            let removed = endpoints::remove(database, &name).await?;
            out.one(&RemovedShown::from(&removed), || {
                let cancelled = count(removed.cancelled, "delivery was", "deliveries were");
                format!("Endpoint {name} is removed; {cancelled} cancelled.")
            })
        }
    })
    .await?;
    Ok(ExitCode::SUCCESS)
}

#[derive(Serialize)]
struct RemovedShown<'a> {
    #[serde(flatten)]
    endpoint: &'a Endpoint,
    cancelled: i64,
}

impl<'a> From<&'a Removed> for RemovedShown<'a> {
    fn from(removed: &'a Removed) -> Self {
        Self { endpoint: &removed.endpoint, cancelled: removed.cancelled }
    }
}

/// Finds an endpoint by name or id, or says which one was perhaps meant.
pub(super) async fn find(database: &Database, name: &str) -> Result<Endpoint, CliError> {
    match endpoints::find(database, name).await {
        Err(EndpointError::NotFound(_)) => {
            let names: Vec<String> =
                endpoints::list(database, false).await?.into_iter().map(|found| found.name).collect();
            Err(CliError::unknown_name("endpoint", name, &names, "surehook endpoint list"))
        }
        found => Ok(found?),
    }
}

/// What `--repo` or `--aggregate` say; None if neither is there.
pub(super) async fn scope(
    database: &Database,
    repo: Option<String>,
    aggregate: Option<String>,
) -> Result<Option<Scope>, CliError> {
    if let Some(id) = aggregate {
        return Ok(Some(Scope::Aggregate(id)));
    }
    let Some(repo) = repo else { return Ok(None) };
    if repo == "*" {
        return Ok(Some(Scope::All));
    }
    if let Some(group) = repo.strip_suffix("/*") {
        let good = !group.is_empty() && group.split('/').all(|part| !part.is_empty() && !part.contains('*'));
        return if good {
            Ok(Some(Scope::Group(group.into())))
        } else {
            Err(CliError::new(format!("{repo} is no group."), "Write for example team/* or team/sub/*."))
        };
    }
    let name = repo.strip_suffix(".git").unwrap_or(&repo);
    match repositories::find_by_name(database, name).await? {
        Some(found) => Ok(Some(Scope::Aggregate(found.repository_id.to_string()))),
        None => Err(unknown_repository(database, name).await?),
    }
}

/// Says which repository was perhaps meant.
pub(super) async fn unknown_repository(database: &Database, name: &str) -> Result<CliError, CliError> {
    let names: Vec<String> = lookup::repository_names(database).await?.into_iter().map(|(_, name)| name).collect();
    let mut error = CliError::unknown_name("repository", name, &names, "surehook repo list");
    if names.is_empty() {
        error.advice = format!("Make it with: surehook repo create {name}");
    }
    Ok(error)
}
