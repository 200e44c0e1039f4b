//! `surehook config`: checks or prints the configuration.

mod check;
mod show;

use std::process::ExitCode;

use clap::Subcommand;

use crate::cli::globals::Globals;
use crate::cli::output::{CliError, Out};

/// The configuration.
#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Validate the settings and the files that they name, without connecting to the database
    #[command(after_help = "Examples:\n  surehook config check\n  surehook config check --config new.toml\n\n\
        Exits with 1 if a setting is invalid. Run it as the service account, whose permissions may differ from yours.")]
    Check,
    /// Print the effective settings and the source of each
    #[command(after_help = "Examples:\n  surehook config show\n  surehook config show --json\n\n\
        Secrets are masked, also in JSON, unless you pass --reveal.")]
    Show,
}

pub(crate) async fn run(globals: &Globals, command: ConfigCommand, out: Out) -> Result<ExitCode, CliError> {
    match command {
        ConfigCommand::Check => check::run(globals, out).await,
        ConfigCommand::Show => show::run(globals, out).map(|()| ExitCode::SUCCESS),
    }
}
