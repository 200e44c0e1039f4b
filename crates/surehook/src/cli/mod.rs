//! The command line, one module per noun. A command parses its arguments, calls a use case and prints the result. Exit
//! codes: 0 success, 1 failure, 2 usage error, 130 interrupted. Command and option names are stable.

pub mod alert;
mod aliases;
mod allocator;
mod audit;
pub mod backfill;
mod backup;
mod build;
mod client;
mod config;
mod connect;
mod dashboard;
pub mod delivery;
mod demo;
pub mod dlq;
mod doctor;
mod drill;
pub mod endpoint;
pub mod endpoint_add;
pub mod event;
mod explain;
mod failure;
mod filter;
mod follow;
mod forge;
mod help;
mod hints;
mod ids;
pub mod import;
mod init;
mod inline_values;
mod installation;
pub mod job;
mod key;
mod manifest;
mod migrate;
mod network;
mod output;
mod receive;
mod reference;
pub mod replay;
pub mod repo;
mod services;
mod status;
mod storage;
mod suggestions;
mod tail;
#[cfg(feature = "crash-points")]
mod test_support;
pub mod token;
mod values;
mod warnings;
pub mod watch;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::{Args, Parser, Subcommand, ValueEnum};
pub use config::Configuration;
pub use connect::{Connected, connect, connect_receive};
pub use failure::CliError;
use futures_util::future::LocalBoxFuture;
pub use network::NetworkArgs;
use output::Out;
pub use receive::{ReceiveArgs, ReceiveCommand};
pub use services::{DemoArgs, ServeArgs, WorkerArgs};
use surehook_app::views::mask::Mask;
use surehook_capture::payload::formats::template::sandbox;
use surehook_core::config::file::PoolerKind;
use surehook_outbox::store::Schema;
use surehook_receiver::runner::{self, RunnerArgs};
#[cfg(feature = "crash-points")]
pub use test_support::run_in_process;
use tokio::task::JoinSet;
pub use values::{SecretArgs, Since, parse_duration_ms};

/// git push, and the webhook arrives.
#[derive(Debug, Parser)]
#[command(
    name = "surehook",
    version,
    about = "git push, and the webhook arrives.",
    long_about = "surehook sends webhooks for Git pushes and for your application's events. It can follow a forge, \
                  watch the repositories on this machine, or host them. Once an event is recorded, its webhook \
                  reaches every subscribed endpoint, even after crashes and outages. It requires only PostgreSQL \
                  and git.",
    after_help = "Examples:\n  \
                  surehook demo                                          run an end-to-end demo\n  \
                  surehook serve                                         run the server\n  \
                  surehook forge add acme --kind github --org acme --token-file token.txt --check-builds\n  \
                  surehook repo create team/app                          create a repository\n  \
                  surehook endpoint add ci --repo team/app --url URL     send its pushes to a CI server\n  \
                  surehook status --wait                                 wait for the build of HEAD\n  \
                  surehook delivery list --state pending                 list pending webhooks\n  \
                  surehook doctor                                        diagnose problems\n\n\
                  Exit codes: 0 success, 1 failure, 2 usage error, 130 interrupted.",
    propagate_version = true,
    max_term_width = help::WIDTH_MAX,
    mut_subcommands = aliases::add
)]
pub struct Cli {
    /// Options shared by all commands.
    #[command(flatten)]
    pub globals: Globals,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// Options that every command accepts, before or after its name.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct Globals {
    /// TOML configuration file, or /dev/null for none [default: /etc/surehook/surehook.toml, if it exists]
    #[arg(long, global = true, value_name = "FILE", env = "SUREHOOK_CONFIG")]
    // The default parser would reject an empty variable.
    #[arg(value_parser = OsStringValueParser::new().map(PathBuf::from))]
    pub config: Option<PathBuf>,
    /// Directory for repositories, builds and the embedded PostgreSQL server [default: /var/lib/surehook for root,
    /// otherwise $XDG_DATA_HOME/surehook or ~/.local/share/surehook]
    #[arg(long, global = true, value_name = "DIR", env = "SUREHOOK_DATA")]
    pub data: Option<PathBuf>,
    /// Use this PostgreSQL database instead of the embedded server: postgres://USER:PASSWORD@HOST/NAME, or
    /// "host=… user=… dbname=…"
    #[arg(long, global = true, value_name = "URL", env = "SUREHOOK_DATABASE_URL", hide_env_values = true)]
    pub database_url: Option<String>,
    /// Connection pooler in front of --database-url; use "transaction" for PgBouncer, PgCat or Supavisor in
    /// transaction mode
    #[arg(long, global = true, value_enum, value_name = "KIND", env = "SUREHOOK_POOLER")]
    pub pooler: Option<PoolerKind>,
    /// PostgreSQL schema for surehook's tables and functions, created if missing [default: the search path]
    #[arg(long, global = true, value_name = "NAME", env = "SUREHOOK_SCHEMA")]
    pub schema: Option<Schema>,
    /// File with the key that encrypts stored secrets; see `surehook key`
    #[arg(long, global = true, value_name = "FILE", env = "SUREHOOK_MASTER_KEY_FILE")]
    pub master_key_file: Option<PathBuf>,
    /// Run the command through this server's API, with the token in SUREHOOK_TOKEN or --server-token-file
    #[arg(long, global = true, value_name = "URL", env = "SUREHOOK_SERVER", hide_env_values = true)]
    pub server: Option<String>,
    /// Read the token for --server from a file, or - for standard input
    #[arg(long, global = true, value_name = "FILE", env = "SUREHOOK_TOKEN_FILE")]
    pub server_token_file: Option<PathBuf>,
    /// Print JSON: an array for a list, otherwise one object
    #[arg(long, global = true)]
    pub json: bool,
    /// Show header values and the secret parts of URLs in text output. Only `config show` also masks JSON
    #[arg(long, global = true)]
    pub reveal: bool,
    /// Format of the log on standard error
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text, value_name = "FORMAT")]
    pub log: LogFormat,
    /// The settings that result from these options and the configuration file.
    #[arg(skip)]
    pub configuration: Configuration,
}

impl Globals {
    fn mask(&self) -> Mask {
        if self.reveal { Mask::Reveal } else { Mask::Hide }
    }
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the server, which follows, watches and hosts repositories, and delivers webhooks
    Serve(ServeArgs),
    /// Deliver webhooks without hosting repositories
    Worker(WorkerArgs),
    /// Receive webhooks and run a build command for each, ignoring duplicates
    Receive(Box<ReceiveArgs>),
    /// Follow a sample push from a new repository to a finished build
    Demo(DemoArgs),
    /// Show where a commit's webhooks and builds are
    Status(status::StatusArgs),
    /// Print a one-time link that signs in to the dashboard
    Dashboard(dashboard::DashboardArgs),
    /// Check the installation and suggest fixes
    #[command(
        after_help = "Examples:\n  surehook doctor\n  surehook doctor --json --database-url postgres://surehook@db/surehook\n\n\
        Exits with 1 if a check fails. Warnings do not affect the exit code."
    )]
    Doctor,
    /// Check or print the configuration
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Inject faults and verify that no webhook is lost (runs surehook-drill)
    Drill(drill::DrillArgs),
    /// Back up the database and hosted repositories without stopping the server
    #[command(after_help = "Example:\n  surehook backup /srv/backups/monday\n\n\
        DIR must not exist yet. Requires pg_dump. Watched repositories and the receiver's builds are not included.\n\
        After a restore, webhooks for pushes made during the backup are sent again with their original ids.")]
    Backup(backup::BackupArgs),
    /// Restore a backup into an empty data directory and database
    #[command(after_help = "Examples:\n  \
        surehook restore /srv/backups/monday --data /var/lib/surehook\n  \
        surehook restore /srv/backups/monday --data /srv/restore-test --paused     to test the backup\n  \
        surehook restore --paused --database-url postgres://db/staging             to pause a copy that pg_restore has made\n\n\
        Requires pg_restore. Start `surehook serve` only after the restore has finished.")]
    Restore(backup::RestoreArgs),
    /// Create and update endpoints, forges, remotes and repositories from a TOML file
    Apply(manifest::ApplyArgs),
    /// Print the endpoints, forges, remotes and hosted repositories as a file for `apply`
    #[command(after_help = format!("Example:\n  surehook export > manifest.toml\n\n\
        Secrets are replaced by references to variables. See {}.", surehook_core::manual::page("docs/guides/apply.md")))]
    Export,
    /// Follow, watch or host repositories
    #[command(subcommand)]
    Repo(repo::RepoCommand),
    /// Follow all repositories of an organization on GitHub, GitLab or Gitea
    #[command(subcommand)]
    Forge(forge::ForgeCommand),
    /// List data directories, and forget lost ones or lost workers
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Manage access tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Manage the master key that encrypts stored secrets
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Manage the endpoints that webhooks are sent to
    #[command(subcommand)]
    Endpoint(Box<endpoint::EndpointCommand>),
    /// Inspect recorded events
    #[command(subcommand)]
    Event(event::EventCommand),
    /// Inspect alerts
    #[command(subcommand)]
    Alert(alert::AlertCommand),
    /// Inspect, retry or skip webhook deliveries
    #[command(subcommand)]
    Delivery(delivery::DeliveryCommand),
    /// List the builds that endpoints expect, or dismiss missing ones
    #[command(subcommand)]
    Build(build::BuildCommand),
    /// Replay or dismiss dead letters: deliveries that are no longer retried
    #[command(subcommand)]
    Dlq(dlq::DlqCommand),
    /// Manage background jobs: replays and backfills
    #[command(subcommand)]
    Job(job::JobCommand),
    /// Print delivery attempts as they happen
    Tail(tail::TailArgs),
    /// Inspect the log of administrative actions
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Run one build (started by the receiver)
    #[command(hide = true)]
    ReceiveRunner(RunnerArgs),
    /// Notify the server of a push to a watched repository (run by its post-receive hook)
    #[command(hide = true)]
    Ring(import::RingArgs),
    /// Create or upgrade the database tables, or print the SQL that does
    Migrate(migrate::MigrateArgs),
    /// Print a shell completion script
    Completions(reference::CompletionsArgs),
    /// Write a man page for every command
    ManPages(reference::ManPagesArgs),
}

/// Runs the `surehook` command line with the arguments of this process, and returns its exit code.
pub fn main() -> ExitCode {
    #[cfg(feature = "crash-points")]
    test_support::install_timings();
    if let Some(code) = sandbox::enter() {
        return code;
    }
    let (cli, abbreviated) = ids::parse();
    if init::is_needed(&cli.command) {
        return init::run();
    }
    run_with(cli, abbreviated)
}

/// Runs a parsed command line: prints the result to standard output and errors to standard error.
pub fn run(cli: Cli) -> ExitCode {
    run_with(cli, None)
}

fn run_with(cli: Cli, abbreviated: Option<ids::Abbreviated>) -> ExitCode {
    #[cfg(feature = "crash-points")]
    if let Some(directory) = surehook_core::config::crash_points() {
        surehook_outbox::crash::watch(directory);
    }
    // These need neither the configuration nor the async runtime.
    let cli = match cli.command {
        Command::ReceiveRunner(args) => return runner::main(args),
        Command::Ring(args) => return import::notify(&args),
        Command::Completions(args) => {
            return exit_code(reference::completions(&args, Out::new(cli.globals.json)).map(|()| ExitCode::SUCCESS));
        }
        Command::ManPages(args) => {
            return exit_code(reference::man_pages(&args, Out::new(cli.globals.json)).map(|()| ExitCode::SUCCESS));
        }
        command => Cli { command, ..cli },
    };
    raise_open_files();
    allocator::limit_retained_memory();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let failure = CliError::new(
                format!("Cannot start threads: {error}."),
                "Check this user's process limit (ulimit -u).",
            );
            return failure.report();
        }
    };
    let result = runtime.block_on(dispatch(cli, abbreviated));
    // The timeout keeps a thread that is blocked on terminal input from delaying the exit.
    runtime.shutdown_timeout(Duration::from_secs(1));
    exit_code(result)
}

fn exit_code(result: Result<ExitCode, CliError>) -> ExitCode {
    result.unwrap_or_else(|failure| failure.report())
}

/// The usual limit of 1,024 is too low: each connection needs one descriptor, and each open repository several.
const OPEN_FILES: u64 = 65_536;

/// Raises the soft limit as far as the hard limit allows. A failure is ignored.
fn raise_open_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current.is_some_and(|current| current < OPEN_FILES) {
        let raised = maximum.map_or(OPEN_FILES, |maximum| maximum.min(OPEN_FILES));
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(raised), maximum });
    }
}

/// The conventional exit code after Ctrl-C.
const INTERRUPTED: u8 = 130;

/// A signal drops the running command, which stops whatever it started, such as the embedded PostgreSQL server. A
/// second signal exits immediately.
async fn dispatch(mut cli: Cli, abbreviated: Option<ids::Abbreviated>) -> Result<ExitCode, CliError> {
    match &mut cli.command {
        Command::Status(args) => args.locate(&mut cli.globals).await?,
        _ => client::check_supported(&cli)?,
    }
    match config::load(&mut cli) {
        Err(error) if matches!(cli.command, Command::Doctor) => {
            return doctor::report_configuration_error(error, Out::new(cli.globals.json));
        }
        loaded => loaded?,
    }
    match &cli.command {
        // These handle signals themselves.
        Command::Serve(_) | Command::Worker(_) | Command::Demo(_) | Command::Drill(_) => return execute(cli).await,
        Command::Apply(_) => return execute(cli).await,
        Command::Receive(args) if args.command.is_none() => return execute(cli).await,
        _ => {}
    }
    let mut signals = services::Signals::listen()?;
    let mut again = services::Signals::listen()?;
    let mut force_exit = JoinSet::new();
    force_exit.spawn(async move {
        again.next().await;
        again.next().await;
        std::process::exit(INTERRUPTED.into());
    });
    let command = async {
        let cli = match abbreviated {
            Some(id) => Cli { command: id.expand(&cli.globals).await?.command, ..cli },
            None => cli,
        };
        execute(cli).await
    };
    tokio::select! {
        result = command => result,
        () = signals.next() => Ok(ExitCode::from(INTERRUPTED)),
    }
}

/// The future of all commands is large, so callers get it boxed.
fn execute(cli: Cli) -> LocalBoxFuture<'static, Result<ExitCode, CliError>> {
    Box::pin(execute_command(cli))
}

async fn execute_command(cli: Cli) -> Result<ExitCode, CliError> {
    let Cli { globals, command } = cli;
    let out = Out::new(globals.json);
    match command {
        Command::Serve(args) => return services::serve(globals, args).await,
        Command::Worker(args) => return services::worker(globals, args).await,
        Command::Receive(args) => return receive::run(globals, *args, out).await,
        Command::Demo(args) => return services::demo(globals, args).await,
        Command::Status(args) => return status::run(&globals, args, out).await,
        Command::Dashboard(args) => dashboard::run(&globals, args, out).await?,
        Command::Doctor => return doctor::run(&globals, out).await,
        Command::Config(command) => return config::run(&globals, command, out).await,
        Command::Migrate(args) => migrate::run(&globals, args, out).await?,
        Command::Drill(args) => return drill::run(&globals, &args),
        Command::Backup(args) => backup::backup(&globals, args, out).await?,
        Command::Restore(args) => backup::restore(&globals, args, out).await?,
        Command::Apply(args) => return manifest::apply(&globals, args, out).await,
        Command::Export => manifest::export(&globals, out).await?,
        Command::Repo(command) => repo::run(&globals, command, out).await?,
        Command::Forge(command) => forge::run(&globals, command, out).await?,
        Command::Storage(command) => storage::run(&globals, command, out).await?,
        Command::Key(command) => key::run(&globals, command, out).await?,
        Command::Token(command) => token::run(&globals, command, out).await?,
        Command::Endpoint(command) => return endpoint::run(&globals, *command, out).await,
        Command::Event(command) => event::run(&globals, command, out).await?,
        Command::Alert(command) => alert::run(&globals, command, out).await?,
        Command::Delivery(command) => delivery::run(&globals, command, out).await?,
        Command::Build(command) => build::run(&globals, command, out).await?,
        Command::Dlq(command) => return dlq::run(&globals, command, out).await,
        Command::Job(command) => job::run(&globals, command, out).await?,
        Command::Tail(args) => return tail::run(&globals, args, out).await,
        Command::Audit(command) => audit::run(&globals, command, out).await?,
        Command::ReceiveRunner(args) => return Ok(runner::main(args)),
        Command::Ring(args) => return Ok(import::notify(&args)),
        Command::Completions(args) => reference::completions(&args, out)?,
        Command::ManPages(args) => reference::man_pages(&args, out)?,
    }
    Ok(ExitCode::SUCCESS)
}
