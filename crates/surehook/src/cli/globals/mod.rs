//! The options that every command accepts, and the configuration that completes them.

mod configuration;

use std::path::PathBuf;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use surehook_app::views::mask::Mask;
use surehook_core::config::file::PoolerKind;
use surehook_core::telemetry::logs::{self, LogFormat};
use surehook_runtime::Schema;

pub(crate) use self::configuration::Configuration;
pub(super) use self::configuration::{DEFAULT_KEY, Selection, Source, invalid, key_beside};
use super::output::CliError;

/// Options that every command accepts, before or after its name.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Globals {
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
    /// PostgreSQL schema for surehook's tables and functions, created with the installation [default: the search path]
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
    /// Show header values and the secret parts of URLs, in text and in JSON
    #[arg(long, global = true)]
    pub reveal: bool,
    /// Format of the log on standard error
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text, value_name = "FORMAT")]
    pub log: LogFormat,
    /// The settings that result from these options and the configuration file.
    #[arg(skip)]
    pub configuration: Configuration,
    /// Whether the command creates an installation where there is none.
    #[arg(skip)]
    pub(crate) is_set_up_command: bool,
}

impl Globals {
    pub(super) fn mask(&self) -> Mask {
        if self.reveal { Mask::Reveal } else { Mask::Hide }
    }
}

/// Starts logging in the selected format.
pub(crate) fn start_logs(globals: &Globals) -> Result<(), CliError> {
    start_logs_with(globals, surehook_core::config::log_filter())
}

/// Logs only errors, unless `SUREHOOK_LOG` asks for more.
pub(crate) fn start_logs_quietly(globals: &Globals) -> Result<(), CliError> {
    start_logs_with(globals, Some(surehook_core::config::log_filter().unwrap_or_else(|| "error".into())))
}

fn start_logs_with(globals: &Globals, filter: Option<String>) -> Result<(), CliError> {
    logs::start(globals.log, filter.as_deref()).map_err(|error| {
        CliError::new(format!("SUREHOOK_LOG is invalid: {error}."), "For example: SUREHOOK_LOG=surehook=debug,info")
    })
}
