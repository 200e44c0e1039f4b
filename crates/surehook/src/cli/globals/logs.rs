//! Starts the log that the global options ask for.

use surehook_core::telemetry::logs::{self, Style};

use super::{Globals, LogFormat};
use crate::cli::output::CliError;

/// Starts logging in the selected format.
pub(crate) fn start_logs(globals: &Globals) -> Result<(), CliError> {
    start_logs_with(globals, surehook_core::config::log_filter())
}

/// Logs only errors, unless `SUREHOOK_LOG` asks for more.
pub(crate) fn start_logs_quietly(globals: &Globals) -> Result<(), CliError> {
    start_logs_with(globals, Some(surehook_core::config::log_filter().unwrap_or_else(|| "error".into())))
}

fn start_logs_with(globals: &Globals, filter: Option<String>) -> Result<(), CliError> {
    let style = match globals.log {
        LogFormat::Text => Style::Text,
        LogFormat::Json => Style::Json,
    };
    logs::start(style, filter.as_deref()).map_err(|error| {
        CliError::new(format!("SUREHOOK_LOG is invalid: {error}."), "For example: SUREHOOK_LOG=surehook=debug,info")
    })
}
