//! The entry points that only tests need. No release contains them.

use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{CommandFactory as _, FromArgMatches as _};
use parking_lot::Mutex;
use surehook_core::config::timings::Timings;

use super::load::load;
use crate::cli::commands::{Cli, execute};
use crate::cli::output::{CliError, captured};

/// The stack of a process's main thread. A test's own thread has too little for an unoptimized command.
const STACK_BYTES: usize = 8 * 1024 * 1024;

/// All tests share one parser, so that it is built once.
static PARSER: LazyLock<Mutex<clap::Command>> = LazyLock::new(|| Mutex::new(Cli::command()));

/// Runs a command inside the calling test, and returns its standard output. `arguments` excludes the program's name.
///
/// The command shares the test's environment, handles no signals, takes no prefix in place of an id, and renders
/// templates without a sandbox. A test that depends on any of that must start the binary.
pub fn run_in_process(arguments: &[&str]) -> Result<String, CliError> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        let running = thread.spawn_scoped(scope, || run_on_this_thread(arguments)).expect("a thread starts");
        running.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Applies the durations of the test that started this process.
pub(super) fn install_timings() {
    if let Some(changes) = surehook_core::config::timing_changes() {
        Timings::parse(&changes).expect("TEST_TIMINGS is valid").install();
    }
}

fn run_on_this_thread(arguments: &[&str]) -> Result<String, CliError> {
    let mut cli = parse(arguments).map_err(|error| CliError::new(error.to_string(), ""))?;
    load(&mut cli)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts");
    captured::start();
    let code = runtime.block_on(execute(cli))?;
    let output = captured::finish();
    if code != ExitCode::SUCCESS {
        return Err(CliError::new(format!("The command exited with {code:?}."), output));
    }
    Ok(output)
}

fn parse(arguments: &[&str]) -> Result<Cli, clap::Error> {
    let matches = PARSER.lock().try_get_matches_from_mut(["surehook"].iter().chain(arguments))?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    cli.globals.configuration.record_options(&matches);
    Ok(cli)
}
