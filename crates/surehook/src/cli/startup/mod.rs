//! Takes the process from its arguments to one command: parses them, loads the configuration, and handles signals.

mod allocator;
mod ids;
mod installation;
mod load;
mod select;
#[cfg(feature = "crash-points")]
mod test_support;

use std::process::ExitCode;
use std::time::Duration;

use clap::CommandFactory as _;
use surehook_capture::payload::formats::template::sandbox;
use surehook_core::telemetry::log_queue::LogQueue;
use surehook_receiver::runner;
use tokio::task::JoinSet;

#[cfg(feature = "crash-points")]
pub use self::test_support::run_in_process;
use crate::cli::commands::check::doctor;
use crate::cli::commands::set_up::repo::import;
use crate::cli::commands::{Cli, Command, execute, shell};
use crate::cli::output::{CliError, Out};
use crate::cli::signals::{INTERRUPTED, Signals};

/// Runs the `surehook` command line with the arguments of this process, and returns its exit code.
pub fn main() -> ExitCode {
    #[cfg(feature = "crash-points")]
    test_support::install_timings();
    if let Some(code) = sandbox::enter() {
        return code;
    }
    let (cli, abbreviated) = ids::parse();
    run(cli, abbreviated)
}

/// Runs a parsed command line: prints the result to standard output and errors to standard error.
fn run(cli: Cli, abbreviated: Option<ids::Abbreviated>) -> ExitCode {
    #[cfg(feature = "crash-points")]
    if let Some(directory) = surehook_core::config::crash_points() {
        surehook_runtime::crash::watch(directory);
    }
    // These need neither the configuration nor the async runtime.
    let cli = match cli.command {
        Command::ReceiveRunner(args) => return runner::main(args),
        Command::Ring(args) => return import::notify(&args),
        Command::Completions(args) => {
            return exit_code(
                shell::completions(&args, Cli::command(), Out::new(cli.globals.json)).map(|()| ExitCode::SUCCESS),
            );
        }
        Command::ManPages(args) => {
            return exit_code(
                shell::man_pages(&args, Cli::command(), Out::new(cli.globals.json)).map(|()| ExitCode::SUCCESS),
            );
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
    // It is dropped after the last error has been reported, and also after a panic.
    let _log_queue = if is_service(&cli.command) { LogQueue::start() } else { None };
    let result = runtime.block_on(dispatch(cli, abbreviated));
    // The timeout keeps a thread that is blocked on terminal input from delaying the exit.
    runtime.shutdown_timeout(Duration::from_secs(1));
    exit_code(result)
}

/// Whether the command runs unattended until it is stopped.
fn is_service(command: &Command) -> bool {
    match command {
        Command::Serve(_) | Command::Worker(_) => true,
        Command::Receive(args) => args.command.is_none(),
        _ => false,
    }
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

/// A signal drops the running command, which stops whatever it started, such as the embedded PostgreSQL server. A
/// second signal exits immediately.
async fn dispatch(mut cli: Cli, abbreviated: Option<ids::Abbreviated>) -> Result<ExitCode, CliError> {
    match &mut cli.command {
        Command::Status(args) => args.locate(&mut cli.globals).await?,
        _ => installation::check_supported(&cli)?,
    }
    match load::load(&mut cli) {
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
    let mut signals = Signals::listen()?;
    let mut again = Signals::listen()?;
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
